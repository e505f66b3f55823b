//! Compiles only while the public API of commit f9668fb is still available.

/// Fails to compile unless the type implements the traits.
macro_rules! implements {
    ($type:ty: $($trait:path),+) => {{
        fn check<T: ?Sized $(+ $trait)+>() {}
        let _ = check::<$type>;
    }};
}

mod f9668fb;
