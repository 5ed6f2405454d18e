//! The part of `AsyncWrite` that most wrappers of a stream leave to it.

/// Implements the named methods of `AsyncWrite` by those of a field; without names, all. `write` stands for both kinds of
/// writes. The caller imports `io`, `Pin`, `Context` and `Poll`.
#[macro_export]
macro_rules! forward_writes {
    ($field:ident) => {
        $crate::forward_writes!($field: write, is_write_vectored, poll_flush, poll_shutdown);
    };
    ($field:ident: $($method:ident),+) => {
        $($crate::forward_writes!(@$field $method);)+
    };
    (@$field:ident write) => {
        $crate::forward_writes!(@$field poll_write(bytes: &[u8]) -> usize);
        $crate::forward_writes!(@$field poll_write_vectored(slices: &[io::IoSlice<'_>]) -> usize);
    };
    (@$field:ident is_write_vectored) => {
        fn is_write_vectored(&self) -> bool {
            self.$field.is_write_vectored()
        }
    };
    (@$field:ident $method:ident) => {
        $crate::forward_writes!(@$field $method() -> ());
    };
    (@$field:ident $method:ident($($data:ident: $kind:ty)?) -> $result:ty) => {
        fn $method(mut self: Pin<&mut Self>, context: &mut Context<'_> $(, $data: $kind)?) -> Poll<io::Result<$result>> {
            Pin::new(&mut self.$field).$method(context $(, $data)?)
        }
    };
}
