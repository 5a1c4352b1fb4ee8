//! The system calls of a reload that only Linux has.

#[cfg(target_os = "linux")]
pub(super) use linux::*;
#[cfg(not(target_os = "linux"))]
pub(super) use other::*;

#[cfg(target_os = "linux")]
mod linux {
    use std::fs::File;
    use std::io;
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::fs::MetadataExt;
    use std::os::unix::net::SocketAddr;

    use rustix::fs::{MemfdFlags, memfd_create};
    use rustix::net::RecvFlags;

    pub const IS_SUPPORTED: bool = true;
    pub const CLOSE_ON_EXEC: RecvFlags = RecvFlags::CMSG_CLOEXEC;

    /// A file that is in no file system.
    pub fn memory_file() -> io::Result<File> {
        Ok(memfd_create("ostler-proxy-state", MemfdFlags::CLOEXEC)?.into())
    }

    /// An abstract address, which needs no writable directory. The containers of a pod share these, and may have equal process ids.
    pub fn control_address(pid: u32) -> io::Result<SocketAddr> {
        let namespace = std::fs::metadata("/proc/self/ns/pid").map_or(0, |namespace| namespace.ino());
        SocketAddr::from_abstract_name(format!("ostler-proxy/{namespace}/{pid}"))
    }
}

#[cfg(not(target_os = "linux"))]
mod other {
    use std::fs::File;
    use std::io;
    use std::os::unix::net::SocketAddr;

    use rustix::net::RecvFlags;

    pub const IS_SUPPORTED: bool = false;
    pub const CLOSE_ON_EXEC: RecvFlags = RecvFlags::empty();

    pub fn memory_file() -> io::Result<File> {
        Err(io::Error::other("a reload needs Linux"))
    }

    pub fn control_address(_pid: u32) -> io::Result<SocketAddr> {
        Err(io::Error::other("a reload needs Linux"))
    }
}
