//! Collects small sets and maps with less code than [`Iterator::collect`] needs.

pub(crate) trait CollectSmall: Iterator + Sized {
    /// Inserts the items one by one. Collecting into a B-tree sorts them first, and that sort is compiled again for
    /// each iterator that fills a map. Use this where the items are few, or the call is rare.
    fn collect_small<C: Default + Extend<Self::Item>>(self) -> C {
        let mut collection = C::default();
        collection.extend(self);
        collection
    }
}

impl<I: Iterator> CollectSmall for I {}
