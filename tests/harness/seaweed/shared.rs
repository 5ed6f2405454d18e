//! The `SeaweedFS` server of a whole test run: prints its address, and serves until its standard input ends.

use std::io::{self, Write as _};

use roadstead_tests::Seaweed;

fn main() -> io::Result<()> {
    let seaweed = Seaweed::dedicated();
    writeln!(io::stdout(), "{}", seaweed.addr())?;
    io::copy(&mut io::stdin(), &mut io::sink()).map(drop)
}
