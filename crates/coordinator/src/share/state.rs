//! The share coordinator: one shard of `__share_group_state`.
