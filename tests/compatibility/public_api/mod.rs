//! Compiles only while the public API of commits f9668fb and ecc340d7 is still available.

/// Fails to compile unless the type implements the traits.
macro_rules! implements {
    ($type:ty: $($trait:path),+) => {{
        fn check<T: ?Sized $(+ $trait)+>() {}
        let _ = check::<$type>;
    }};
}

mod ecc340d7;
mod f9668fb;
