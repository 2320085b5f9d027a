// Runs the embedded WebAssembly module in a worker, so that the page stays responsive. Each message
// carries a request, the compiled module and a reply port. `wasm.rs` documents the exports.

/** A promise for the current WebAssembly instance's exports. */
let instance;

async function instantiate(module) {
  const { exports } = await WebAssembly.instantiate(module);
  exports.initialize();
  return exports;
}

function readResponse(exports) {
  // Convert to unsigned because addresses above 2 GiB arrive as negative numbers.
  const address = exports.response_address() >>> 0;
  return new TextDecoder().decode(new Uint8Array(exports.memory.buffer, address, exports.response_length()));
}

function respond(exports, path, body) {
  const request = new TextEncoder().encode(`${path}\n${body}`);
  try {
    const address = exports.request_buffer(request.length) >>> 0;
    new Uint8Array(exports.memory.buffer).set(request, address);
    const status = exports.respond();
    return { status, body: readResponse(exports) };
  } catch (trap) {
    // A panic leaves its message in the response buffer. Other traps, such as running out of memory
    // or stack, leave the buffer empty.
    throw new Error(readResponse(exports) || trap.message);
  }
}

onmessage = async ({ data: { module, path, body }, ports: [port] }) => {
  try {
    instance ??= instantiate(module);
    port.postMessage(respond(await instance, path, body));
  } catch (error) {
    // A trap leaves the memory inconsistent, so the next request gets a new instance.
    instance = undefined;
    port.postMessage({ status: 500, body: JSON.stringify({ error: `The simulator has crashed: ${error.message}` }) });
  }
};
