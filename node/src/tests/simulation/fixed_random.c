/* Preloaded into a simulated run. The kernel's random bytes decide the order of each hash map, which branch
 * `select!` takes, and which waiter of a tokio channel wakes first. Here they come from the seed. */
#include <stdint.h>
#include <stdlib.h>
#include <sys/types.h>

ssize_t getrandom(void *buffer, size_t length, unsigned flags) {
    /* Each thread has its own sequence, so that RocksDB's threads do not move that of the simulation. */
    static __thread uint64_t state;
    (void)flags;
    if (state == 0) state = strtoull(getenv("HOLDFAST_SIMULATED_SEED"), NULL, 10) * 2 + 1;
    for (size_t at = 0; at < length; at++) {
        state = state * 6364136223846793005u + 1442695040888963407u;
        ((unsigned char *)buffer)[at] = state >> 56;
    }
    return length;
}
