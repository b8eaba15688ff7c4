// Starts the console. This is a separate file because the content security policy blocks inline scripts.
import init from "/kvorum.js";

try {
  await init({ module_or_path: "/kvorum_bg.wasm" });
} catch (error) {
  console.error(error);
  const loading = document.getElementById("loading");
  if (loading) loading.textContent = "Failed to start the console. This browser may not support WebAssembly.";
}
