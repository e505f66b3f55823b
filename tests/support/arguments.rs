//! The arguments of a command, which a test gives as a line or as a list.

/// A line is split at its spaces. Use a list if an argument is empty or contains a space.
pub(crate) trait Arguments {
    fn to_list(&self) -> Vec<&str>;
}

impl Arguments for str {
    fn to_list(&self) -> Vec<&str> {
        self.split(' ').filter(|word| !word.is_empty()).collect()
    }
}

impl Arguments for String {
    fn to_list(&self) -> Vec<&str> {
        self.as_str().to_list()
    }
}

impl Arguments for [&str] {
    fn to_list(&self) -> Vec<&str> {
        self.to_vec()
    }
}

impl<const N: usize> Arguments for [&str; N] {
    fn to_list(&self) -> Vec<&str> {
        self.to_vec()
    }
}

impl Arguments for Vec<&str> {
    fn to_list(&self) -> Vec<&str> {
        self.clone()
    }
}

impl<T: Arguments + ?Sized> Arguments for &T {
    fn to_list(&self) -> Vec<&str> {
        T::to_list(self)
    }
}
