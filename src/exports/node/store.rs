//! The items of `consortium_datadir::store` that earlier releases made public.

pub mod audit_notes {
    pub use consortium_datadir::store::audit_notes::AUDIT_NOTES;
}

pub mod ids {
    pub use consortium_datadir::store::ids::{key, rows};
}

pub mod index {
    pub use crate::exports::node::compat::Index;
    pub use consortium_datadir::store::index::{
        BATCHES, BLOCKS, CERTIFICATES, IndexError, LONG_RESULTS, META, RESULTS, RUNS, SEQUENCES,
        StoredResult, kept, kept_whole, row,
    };
}

pub mod long_results {
    pub use consortium_datadir::store::long_results::{
        LongResult, digest_in, is_long, last_height, load, of_block,
    };
}

pub mod page_store {
    pub use consortium_datadir::store::page_store::{read_only, temporary, with_small_cache};
}

pub mod pages {
    pub use consortium_datadir::store::pages::pages;
}

pub mod receipt_tiles {
    pub use consortium_datadir::store::receipt_tiles::{
        PIN, ReceiptTiles, TILE_HASHES, TILE_LEVELS, TILES, hashes, key, known, pin_key,
    };
}

pub mod result_rows {
    pub use consortium_datadir::store::result_rows::{decode_results, renew, result_rows};
}

pub mod saved_state {
    pub use consortium_datadir::store::saved_state::{PAGED, is_paged, open_pages, reopen};
}

pub mod snapshot_store {
    pub use consortium_datadir::store::snapshot_store::{
        SNAPSHOTS, SnapshotStore, SnapshotStoreError, VIEWS, has_checkpoint, parse_checkpoint,
        parse_snapshot, parse_step,
    };
}

pub mod sorted_run {
    pub use consortium_datadir::store::sorted_run::Merged;
}

pub mod state_runs {
    pub use consortium_datadir::store::state_runs::{NAMED, entries};
}

pub mod table_writer {
    pub use crate::exports::node::compat::TableWriter;
    pub use consortium_datadir::store::table_writer::{
        Boundary, Files, Pruning, REMEMBERED, STANDING, Standing,
    };
}

pub mod view_chain {
    pub use crate::exports::node::compat::steps;
    pub use consortium_datadir::store::view_chain::Opened;
}
