// Sends the page's requests to the engine, which is either the `chisme-sim play` server or the
// WebAssembly module embedded in the single-file build.

/** The gzipped, Base64-encoded WebAssembly module. Only present in the single-file build. */
const packedModule = document.getElementById("module")?.textContent;
/** A promise for the compiled module and its worker, created on the first request. */
let embedded;

/** Sends a request and returns the response body. Throws errors with user-facing messages. */
export async function request(path, content = null) {
  const send = packedModule === undefined ? sendToServer : sendToWorker;
  const { status, body } = await send(path, JSON.stringify(content));
  if (status !== 200) throw new Error(JSON.parse(body).error);
  return body;
}

async function sendToServer(path, body) {
  try {
    const response = await fetch(path, { method: "POST", body });
    return { status: response.status, body: await response.text() };
  } catch {
    throw new Error("The simulator is not responding. Is `chisme-sim play` still running?");
  }
}

async function sendToWorker(path, body) {
  try {
    embedded ??= startWorker();
    const { module, worker } = await embedded;
    const { port1, port2 } = new MessageChannel();
    worker.postMessage({ module, path: `/${path}`, body }, [port2]);
    return await new Promise((resolve, reject) => {
      port1.onmessage = ({ data }) => resolve(data);
      worker.onerror = ({ message }) => reject(new Error(message ?? "the worker is blocked"));
    }).finally(() => port1.close());
  } catch (error) {
    embedded = undefined;
    throw new Error(`The simulator cannot start. It needs a complete file and a recent browser with WebAssembly. (${error.message})`);
  }
}

async function startWorker() {
  const packed = new Blob([Uint8Array.from(atob(packedModule), (character) => character.charCodeAt(0))]);
  const bytes = await new Response(packed.stream().pipeThrough(new DecompressionStream("gzip"))).arrayBuffer();
  const module = await WebAssembly.compile(bytes);
  const script = new Blob([document.getElementById("worker").textContent], { type: "text/javascript" });
  return { module, worker: new Worker(URL.createObjectURL(script)) };
}
