// Minimal test runner: prints one line per check and continues after a failure.

const results = [];
const started = Date.now();

/** Runs a named check. Its return value is printed after the name. */
export async function check(name, run) {
  try {
    const note = await run();
    results.push(true);
    console.log(`ok    ${name}${note ? `: ${note}` : ""}`);
  } catch (error) {
    results.push(false);
    console.log(`FAIL  ${name}: ${String(error.message ?? error).split("\n").slice(0, 12).join("\n      ")}`);
  }
}

export function expect(condition, message) {
  if (!condition) throw new Error(message);
}

/** Prints a summary and exits, with status 1 if any check failed. */
export function finish(suite, out) {
  const failed = results.filter((passed) => !passed).length;
  const seconds = ((Date.now() - started) / 1000).toFixed(1);
  console.log(`${suite}: ${results.length - failed} passed, ${failed} failed, ${seconds} s, screenshots in ${out}`);
  process.exit(failed ? 1 : 0);
}
