//! The pointers that C passes. Only C makes an [`Out`] or a [`Text`], so each is null or valid during the call.
//!
//! Invariant: an output never becomes a reference. It may be uninitialised, or the same as another one.

use std::ffi::{CStr, OsStr, c_char, c_void};
use std::marker::PhantomData;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use crate::failure::{Failure, Result};

#[cold]
fn null(argument: &str) -> Failure {
    Failure::misuse(&format!("the argument `{argument}` is NULL"))
}

#[inline]
pub fn required<T>(pointer: Option<T>, argument: &str) -> Result<T> {
    pointer.ok_or_else(|| null(argument))
}

/// An output.
#[repr(transparent)]
pub struct Out<'call, T>(*mut T, PhantomData<&'call ()>);

impl<T> Out<'_, T> {
    #[cfg(test)]
    pub fn to(place: &mut std::mem::MaybeUninit<T>) -> Out<'_, T> {
        Out(place.as_mut_ptr(), PhantomData)
    }

    pub fn require(&self, argument: &str) -> Result<()> {
        if self.0.is_null() { Err(null(argument)) } else { Ok(()) }
    }

    /// Drops the value if the caller does not want it.
    #[inline]
    pub fn set(&self, value: T) {
        // SAFETY: each output has room for one value.
        unsafe { self.set_element(0, value) }
    }

    /// # Safety
    /// The output is null, or has more than `index` elements.
    #[inline]
    pub unsafe fn set_element(&self, index: usize, value: T) {
        if !self.0.is_null() {
            // SAFETY: the element exists, and `write` does not read it.
            unsafe { self.0.add(index).write(value) }
        }
    }
}

impl<T> Out<'_, Box<T>> {
    /// Makes a handle, but only if the caller can receive it.
    pub fn create(&self, argument: &str, make: impl FnOnce() -> Result<T>) -> Result<()> {
        self.require(argument)?;
        self.set(Box::new(make()?));
        Ok(())
    }
}

/// Lends bytes to C. Their owner must keep them in place for as long as the header says.
#[inline]
pub fn lend(bytes: &[u8], data: &Out<*const c_void>, length: &Out<usize>) {
    data.set(address_of(bytes));
    length.set(bytes.len());
}

#[inline]
pub fn address_of(bytes: &[u8]) -> *const c_void {
    // An empty slice can have the address 1, at which Go's runtime aborts.
    if bytes.is_empty() { c"".as_ptr().cast() } else { bytes.as_ptr().cast() }
}

/// A string that ends with a NUL.
#[repr(transparent)]
pub struct Text(*const c_char);

impl Text {
    pub fn get(&self) -> Option<&CStr> {
        // SAFETY: the string is valid during the call, and `self` does not outlive that.
        (!self.0.is_null()).then(|| unsafe { CStr::from_ptr(self.0) })
    }

    pub fn directory(&self) -> Result<&Path> {
        match required(self.get(), "directory")?.to_bytes() {
            [] => Err(Failure::invalid("the argument `directory` is empty. Pass a path".to_string())),
            path => Ok(Path::new(OsStr::from_bytes(path))),
        }
    }
}

/// Refuses what cannot be an array, such as the -1 of a failed `read`.
pub fn check_count<T>(count: usize, argument: &str) -> Result<()> {
    let too_long = |_| Failure::misuse(&format!("the argument `{argument}` cannot have the length {count}"));
    std::alloc::Layout::array::<T>(count).map(drop).map_err(too_long)
}

/// # Safety
/// `start` is null, or has `count` elements that do not change during `'call`.
pub unsafe fn array<'call, T>(start: *const T, count: usize, argument: &str) -> Result<&'call [T]> {
    if count == 0 {
        return Ok(&[]);
    }
    if start.is_null() {
        return Err(null(argument));
    }
    check_count::<T>(count, argument)?;
    // SAFETY: the pointer is not null, the size fits, and the caller ensures the rest.
    Ok(unsafe { std::slice::from_raw_parts(start, count) })
}

/// # Safety
/// See [`array`].
pub unsafe fn bytes<'call>(data: *const c_void, length: usize) -> Result<&'call [u8]> {
    // SAFETY: the caller ensures it.
    unsafe { array(data.cast(), length, "data") }
}

/// # Safety
/// See [`array`], for both arrays, and for each element of `data` with its length.
pub unsafe fn batch<'call>(
    data: *const *const c_void,
    lengths: *const usize,
    count: usize,
) -> Result<Vec<&'call [u8]>> {
    // SAFETY: the caller ensures it.
    unsafe {
        let parts = array(data, count, "data")?.iter().zip(array(lengths, count, "lengths")?);
        let mut batch = Vec::with_capacity(count);
        for (data, length) in parts {
            batch.push(array(data.cast(), *length, "data[i]")?);
        }
        Ok(batch)
    }
}
