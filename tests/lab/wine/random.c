// A shim for ProcessPrng, which Rust's standard library needs and Wine 8.0 lacks. Without it,
// programs exit with status 53.

unsigned char SystemFunction036(void *buffer, unsigned long length); // RtlGenRandom

__declspec(dllexport) int ProcessPrng(void *buffer, unsigned long long length) {
    return SystemFunction036(buffer, length);
}
