// RocksDB's checksum, for ops/dev/rocksdb. On x86-64 the program must run on every virtual CPU type, and some of them
// lack PCLMULQDQ or SSE4.2. So this file is compiled once for each set of instructions, and the choice is made at run time.

#if !defined(__x86_64__)

#include "util/crc32c.cc"
#include "util/crc32c_arm64.cc"

#elif defined(CRC32C_VARIANT)

#define ROCKSDB_NAMESPACE CRC32C_VARIANT
#include "util/crc32c.cc"

#else

#include "util/crc32c.h"
#define Extend PortableExtend
#include "util/crc32c.cc"
#undef Extend

namespace with_sse42::crc32c {
uint32_t Extend(uint32_t crc, const char* data, size_t size);
}

namespace with_pclmul::crc32c {
uint32_t Extend(uint32_t crc, const char* data, size_t size);
}

uint32_t rocksdb::crc32c::Extend(uint32_t crc, const char* data, size_t size) {
    if (!__builtin_cpu_supports("sse4.2")) {
        return PortableExtend(crc, data, size);
    }
    if (!__builtin_cpu_supports("pclmul")) {
        return with_sse42::crc32c::Extend(crc, data, size);
    }
    return with_pclmul::crc32c::Extend(crc, data, size);
}

#endif
