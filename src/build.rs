//! Links development builds at a fixed address. Tests start the program thousands of times, and
//! relocating its 200 MB takes half of each start. Releases keep their random addresses.

fn main() {
    println!("cargo:rerun-if-changed=src/build.rs");
    let is = |name: &str, value: &str| std::env::var_os(name).is_some_and(|is| is == value);
    if is("PROFILE", "debug") && is("CARGO_CFG_TARGET_OS", "linux") {
        println!("cargo:rustc-link-arg-bins=-no-pie");
    }
    // The main thread gets as much stack as on Linux. Windows' default is an eighth of that.
    if is("CARGO_CFG_TARGET_ENV", "msvc") {
        println!("cargo:rustc-link-arg-bins=/STACK:{}", 8 << 20);
    }
}
