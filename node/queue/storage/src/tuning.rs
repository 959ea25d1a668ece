//! The options of RocksDB.

use holdfast_mail::mutant;
use holdfast_system::open_files::DATABASE_FILES;
use rocksdb::{BlockBasedIndexType, BlockBasedOptions, Cache, LruCacheOptions, Options};

/// A start replays the write-ahead logs, so RocksDB flushes memtables when the logs have this many bytes together.
const LOGS_BYTES_MAX: u64 = 32 << 20;

/// A table file is compacted if `DELETIONS` of `DELETIONS_AMONG` consecutive rows are deletions. A queue deletes at its
/// head, and each scan from there steps over what was deleted.
const DELETIONS: usize = 8_000;
const DELETIONS_AMONG: usize = 10_000;

/// The size of a table file, and of the first level below the flushed files. Each flush has rows of many tables, so its
/// compaction rewrites that whole level. With RocksDB's 256 MB, that would be all rows of a million messages.
const TABLE_FILE_BYTES: u64 = 8 << 20;
const FIRST_LEVEL_BYTES: u64 = 16 << 20;

/// The size of a memtable's Bloom filter, as a fraction of the memtable. Most reads look for rows that are not there.
const BUFFER_FILTER_SHARE: f64 = 0.02;

pub(crate) fn database_options() -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    // After a power cut, a torn tail contains only writes that were not acknowledged. Any other invalid data is
    // damage. It must stop the node, not shorten its log.
    options.set_wal_recovery_mode(rocksdb::DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_paranoid_checks(true);
    if mutant("truncate-on-corruption") {
        options.set_wal_recovery_mode(rocksdb::DBRecoveryMode::PointInTime);
        options.set_track_and_verify_wals_in_manifest(false);
    }
    #[cfg(any(test, feature = "simulation"))]
    options.enable_statistics();
    options.set_manual_wal_flush(true);
    options.set_max_total_wal_size(LOGS_BYTES_MAX);
    options.set_max_open_files(DATABASE_FILES);
    options.set_max_background_jobs(2);
    options.set_keep_log_file_num(4);
    // The durability mark hashes the whole manifest each time it has grown, so the manifest must stay small.
    options.set_max_manifest_file_size(1 << 20);
    options
}

/// A cache of few shards. RocksDB does not keep a block that is larger than its shard, and the table files of earlier
/// releases have an index and a filter of a megabyte each.
pub(crate) fn block_cache(bytes: usize) -> Cache {
    let mut options = LruCacheOptions::default();
    options.set_capacity(bytes);
    options.set_num_shard_bits(1);
    Cache::new_lru_cache_opts(&options)
}

/// Adds the options of a column family. Indexes and filters are in blocks of some kilobytes, so a read costs the same
/// in a large file as in a small one, and their memory is that of the cache.
pub(crate) fn family_options(mut options: Options, cache: &Cache, write_buffer: usize) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_bloom_filter(10.0, false);
    blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    blocks.set_partition_filters(true);
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_pin_top_level_index_and_filter(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    options.set_block_based_table_factory(&blocks);
    options.set_write_buffer_size(write_buffer);
    options.set_max_write_buffer_number(3);
    options.set_memtable_prefix_bloom_ratio(BUFFER_FILTER_SHARE);
    options.set_memtable_whole_key_filtering(true);
    options.set_target_file_size_base(TABLE_FILE_BYTES);
    options.set_max_bytes_for_level_base(FIRST_LEVEL_BYTES);
    options.add_compact_on_deletion_collector_factory(DELETIONS_AMONG, DELETIONS, 0.0);
    options
}
