// Rust's standard library gets random bytes from ProcessPrng, which Wine 8.0 lacks. Without it, a program exits with status 53.

unsigned char SystemFunction036(void *buffer, unsigned long length); // RtlGenRandom

__declspec(dllexport) int ProcessPrng(void *buffer, unsigned long long length) {
    return SystemFunction036(buffer, length);
}
