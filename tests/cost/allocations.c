// Preloaded into a server: counts its calls of glibc's allocator, in the first eight bytes of the file $ALLOCATIONS.

#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>

void *__libc_malloc(size_t), *__libc_calloc(size_t, size_t), *__libc_realloc(void *, size_t), *__libc_memalign(size_t, size_t);

static _Atomic uint64_t before_start, *count = &before_start;

__attribute__((constructor)) static void start(void) {
    count = mmap(NULL, sizeof *count, PROT_READ | PROT_WRITE, MAP_SHARED, open(getenv("ALLOCATIONS"), O_RDWR | O_CLOEXEC), 0);
    if (count == MAP_FAILED) abort();
}

void *malloc(size_t size) {
    ++*count;
    return __libc_malloc(size);
}

void *calloc(size_t items, size_t size) {
    ++*count;
    return __libc_calloc(items, size);
}

void *realloc(void *block, size_t size) {
    ++*count;
    return __libc_realloc(block, size);
}

int posix_memalign(void **block, size_t alignment, size_t size) {
    ++*count;
    return (*block = __libc_memalign(alignment, size)) ? 0 : ENOMEM;
}
