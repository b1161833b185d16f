//! Replaces functions of the C library, so that every dependency, RocksDB and TLS included, gets the
//! simulated clocks, random numbers and disks. The linker prefers these definitions to the library's.
//!
//! Safety: each function has the contract of the one that it replaces, and passes its arguments on
//! unchanged unless it handles the call itself.

#![allow(unsafe_code)]

use std::ffi::{CStr, c_void};
use std::os::fd::BorrowedFd;
use std::ptr::null_mut;
use std::slice;
use std::sync::atomic::{AtomicPtr, Ordering};

use libc::{c_char, c_int, c_long, c_uint, c_ulong, off_t, size_t, ssize_t};

use super::{CLOCK, current_host, disk, fill_random};

/// Defines a function that returns what `$simulated` gives, or else calls the C library's.
macro_rules! replace {
    ($($name:ident),+ = fn $arguments:tt -> $result:ty $simulated:block) => {
        $(replace!(@one $name $arguments -> $result $simulated);)+
    };
    (@one $name:ident ($($argument:ident: $type:ty),*) -> $result:ty $simulated:block) => {
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $type),*) -> $result {
            type Function = unsafe extern "C" fn($($type),*) -> $result;
            static REAL: AtomicPtr<c_void> = AtomicPtr::new(null_mut());
            let simulated: Option<$result> = $simulated;
            simulated.unwrap_or_else(|| unsafe {
                let mut real = REAL.load(Ordering::Relaxed);
                if real.is_null() {
                    let name = concat!(stringify!($name), "\0");
                    real = libc::dlsym(libc::RTLD_NEXT, name.as_ptr().cast());
                    REAL.store(real, Ordering::Relaxed);
                }
                std::mem::transmute::<*mut c_void, Function>(real)($($argument),*)
            })
        }
    };
}

replace!(clock_gettime = fn(id: libc::clockid_t, time: *mut libc::timespec) -> c_int {
    CLOCK.get().map(|clock| {
        let ns = match id {
            libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => clock.wall_ns(),
            _ => clock.monotonic_ns(),
        };
        unsafe {
            (*time).tv_sec = ns / 1_000_000_000;
            (*time).tv_nsec = ns % 1_000_000_000;
        }
        0
    })
});

replace!(getrandom = fn(buffer: *mut c_void, length: size_t, flags: c_uint) -> ssize_t {
    unsafe { fill_random_raw(buffer.cast(), length) }
});

// ring asks the kernel for random numbers directly.
replace!(syscall = fn(
    number: c_long, a: usize, b: usize, c: usize, d: usize, e: usize, f: usize
) -> ssize_t {
    match number {
        libc::SYS_getrandom => unsafe { fill_random_raw(a as *mut u8, b) },
        _ => None,
    }
});

unsafe fn fill_random_raw(buffer: *mut u8, length: usize) -> Option<ssize_t> {
    let filled = length > 0 && fill_random(unsafe { slice::from_raw_parts_mut(buffer, length) });
    filled.then(|| length.cast_signed())
}

replace!(write = fn(fd: c_int, data: *const c_void, length: size_t) -> ssize_t {
    fail_with_errno(borrow_file_fd(fd).and_then(|file| disk::before_write(file, None, length)))
});

replace!(pwrite, pwrite64 = fn(fd: c_int, data: *const c_void, length: size_t, at: off_t) -> ssize_t {
    fail_with_errno(borrow_file_fd(fd).and_then(|file| disk::before_write(file, u64::try_from(at).ok(), length)))
});

// Never passed on, as nothing has to outlast the real machine.
replace!(fsync, fdatasync = fn(fd: c_int) -> c_int {
    Some(fail_with_errno(borrow_file_fd(fd).and_then(disk::sync)).unwrap_or(0))
});

// Reserved space would only use up the real machine's memory.
replace!(fallocate, fallocate64 = fn(fd: c_int, mode: c_int, at: off_t, length: off_t) -> c_int {
    Some(0)
});

// Other threads see no free space. Otherwise RocksDB's would resume a store after ENOSPC, in real time.
replace!(statvfs, statvfs64 = fn(path: *const c_char, found: *mut libc::statvfs) -> c_int {
    Some(unsafe {
        const BLOCKS: u64 = 10 << 20;
        let free = if current_host().is_none_or(disk::is_full) { 0 } else { BLOCKS / 2 };
        found.write(std::mem::zeroed());
        let found = &mut *found;
        (found.f_bsize, found.f_frsize, found.f_blocks) = (4096, 4096, BLOCKS);
        (found.f_bfree, found.f_bavail) = (free, free);
        (found.f_files, found.f_ffree, found.f_favail) = (BLOCKS, BLOCKS / 2, BLOCKS / 2);
        0
    })
});

// A worker mounts a tmpfs for secrets, and lists its addresses. None of that may involve the real machine.
replace!(mount = fn(
    source: *const c_char, target: *const c_char, kind: *const c_char, flags: c_ulong,
    options: *const c_void
) -> c_int {
    Some(0)
});

replace!(fchown = fn(fd: c_int, user: libc::uid_t, group: libc::gid_t) -> c_int { Some(0) });

replace!(getifaddrs = fn(list: *mut *mut libc::ifaddrs) -> c_int {
    unsafe { list.write(null_mut()) };
    Some(0)
});

replace!(open64 = fn(path: *const c_char, flags: c_int, mode: c_uint) -> c_int {
    let path = current_host().map(|_| unsafe { CStr::from_ptr(path) }.to_bytes());
    fail_with_errno(path.filter(|path| path.starts_with(b"/proc/net/")).map(|_| libc::ENOENT))
});

/// Borrows a descriptor for the duration of a call, unless it is a standard stream.
fn borrow_file_fd<'a>(fd: c_int) -> Option<BorrowedFd<'a>> {
    (fd > libc::STDERR_FILENO).then(|| unsafe { BorrowedFd::borrow_raw(fd) })
}

/// Sets `errno` and returns -1, if there is an error.
fn fail_with_errno<T: From<i8>>(errno: Option<c_int>) -> Option<T> {
    unsafe { libc::__errno_location().write(errno?) };
    Some(T::from(-1))
}
