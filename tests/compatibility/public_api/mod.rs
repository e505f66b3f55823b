//! Compiles only while the public API of every release since commit f9668fb is still available.

/// Fails to compile unless the type implements the traits.
macro_rules! implements {
    ($type:ty: $($trait:path),+) => {{
        fn check<T: ?Sized $(+ $trait)+>() {}
        let _ = check::<$type>;
    }};
}

mod ecc340d7;
mod f9668fb;
mod v0_4_0;
mod v0_5_0;
mod v0_6_0;
