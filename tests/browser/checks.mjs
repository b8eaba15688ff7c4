// Minimal test runner: prints one line per check, with its duration, and continues after a failure.

/** A check fails by waiting for a minute, and often leaves a page on which the next ones fail too. */
const FAILURES_MAX = 3;
/** Playwright has no timeout for code that runs in the page, so a page that hangs would otherwise hang the script. */
const CHECK_TIMEOUT_MS = 400_000;

const results = [];
const started = Date.now();

const secondsSince = (time) => ((Date.now() - time) / 1000).toFixed(1);
const failures = () => results.filter((passed) => !passed).length;

/** Runs a named check. Its return value is printed after the name. Throws if too many checks have failed. */
export async function check(name, run) {
  const begun = Date.now();
  let timer;
  const timeout = new Promise((_, reject) => {
    timer = setTimeout(() => reject(new Error("the check hangs")), CHECK_TIMEOUT_MS);
  });

  try {
    const note = await Promise.race([run(), timeout]);
    results.push(true);
    console.log(`ok    ${name} (${secondsSince(begun)} s)${note ? `: ${note}` : ""}`);
  } catch (error) {
    results.push(false);
    console.log(`FAIL  ${name}: ${String(error.message ?? error).split("\n").slice(0, 12).join("\n      ")}`);
  }
  clearTimeout(timer);

  if (failures() >= FAILURES_MAX) throw new Error(`stopping after ${FAILURES_MAX} failed checks`);
}

export function expect(condition, message) {
  if (!condition) throw new Error(message);
}

/** Prints a summary and exits, with status 1 if any check failed. */
export function finish(suite, out) {
  const failed = failures();
  const passed = results.length - failed;
  console.log(`${suite}: ${passed} passed, ${failed} failed, ${secondsSince(started)} s, screenshots in ${out}`);
  process.exit(failed ? 1 : 0);
}
