//! The benchmark: Roadstead and its peers in turns, on this machine.
//!
//! For each row of the table and in each round, every server is started, does the work, is measured and stopped. The
//! servers follow each other directly, so that disturbances of the machine affect all alike. There is no pass or fail.

mod aims;
mod bare;
mod cluster;
mod content;
mod door;
mod figures;
mod greedy;
mod http;
mod large;
mod layers;
mod link;
mod machine;
mod measure;
mod mix;
mod peers;
mod picture;
mod process;
mod production;
mod reaper;
mod registry;
mod replication;
mod report;
mod round_trips;
mod rows;
mod seeds;
mod server;
mod soak;
mod store;
mod work;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Parser;

use measure::{Bench, Images, Sample};
use production::Production;
use replication::SiteSizes;
use report::Report;
use round_trips::{Operation, RoundTrips};
use rows::{Field, ROWS, Row, Work};
use seeds::{NeededSeeds, Seeds, Sizes};
use server::{Certificate, Server, ServerKind};

const NO_LOGS: &str = "log: {level: warn, accesslog: {disabled: true}}\n";

/// Compares Roadstead with docker-registry, nginx, haproxy and further registries
#[derive(Debug, Parser)]
#[command(name = "roadstead-bench")]
#[expect(clippy::struct_excessive_bools, reason = "flags of the command line")]
struct Options {
    /// Rows to run, by the beginning of their names; all of them if none is named
    rows: Vec<String>,
    /// Lists the rows and exits
    #[arg(long)]
    list: bool,
    /// Instead of rows: runs the mix against a cluster under garbage collection and faults, and checks every answer
    #[arg(long, value_name = "MINUTES", conflicts_with = "rows")]
    soak: Option<u32>,
    /// The soak runs on three machines with all roles, instead of separate roles
    #[arg(long, requires = "soak")]
    machines: bool,
    /// Instead of rows: measures large layers of `--size`, and fleets
    #[arg(long, value_name = "WORK", num_args = 1.., conflicts_with_all = ["rows", "soak"])]
    layers: Vec<layers::LayerWork>,
    /// Number of rounds, in which each server runs each row
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Size of a large blob in MiB
    #[arg(long, default_value_t = 1024)]
    size: u64,
    /// Number of tags in the repository whose tags are listed
    #[arg(long, default_value_t = 10_000)]
    tags: u64,
    /// Number of repositories in the catalog
    #[arg(long, default_value_t = 2_000)]
    repositories: u64,
    /// Number of images in the first copy to another site
    #[arg(long, default_value_t = 1_000)]
    site_images: u64,
    /// Number of tags that two sites compare
    #[arg(long, default_value_t = 100_000)]
    site_tags: u64,
    /// Seconds for each row that counts requests per time
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Uses tiny sizes, to check that everything runs
    #[arg(long)]
    quick: bool,
    /// Runs only these servers, by the beginning of their names, and Roadstead
    #[arg(long)]
    peers: Option<Vec<String>>,
    /// A file with additional peers (TOML)
    #[arg(long)]
    more: Option<PathBuf>,
    /// The binary to measure; by default the one beside this program
    #[arg(long)]
    roadstead: Option<PathBuf>,
    /// Another build of Roadstead, which is measured beside this one in all rows but `replication`
    #[arg(long)]
    earlier: Option<PathBuf>,
    /// Directory for the images, with space for all measured content; it is kept for the next run if it is given here
    #[arg(long)]
    root: Option<PathBuf>,
    /// Does not drop the page cache before rows that write
    #[arg(long)]
    keep_caches: bool,
    /// Roadstead and nginx use kernel TLS in the rows `tls`
    #[arg(long)]
    kernel_tls: bool,
    /// Roadstead and nginx log no requests, like haproxy and some registries
    #[arg(long)]
    without_logs: bool,
    /// Path of the report; `.json` and `.svg` files are written beside it
    #[arg(long, default_value = "roadstead-bench")]
    output: PathBuf,
    /// Runs as the bare server of this configuration
    #[arg(long, hide = true)]
    bare: Option<PathBuf>,
}

fn main() -> Result<()> {
    let options = Options::parse();
    if let Some(file) = &options.bare {
        return bare::serve(file);
    }
    let mut out = std::io::stdout().lock();
    if options.list {
        for row in ROWS {
            writeln!(out, "{:22} {}", row.name, row.what)?;
        }
        return Ok(());
    }
    let chosen = chosen(&options.rows)?;
    let directory = tempfile::Builder::new()
        .prefix("roadstead-bench-")
        .tempdir()?;
    reaper::start(directory.path())?;
    let bench = bench(&options, directory.path())?;
    machine::raise_open_files()?;
    if let Some(minutes) = options.soak {
        let length = Duration::from_mins(minutes.into());
        return soak::run(&bench, length, options.machines, &mut out);
    }
    let programs = programs(&options, &bench.roadstead)?;
    if !options.layers.is_empty() {
        return layers::run(&bench, &options.layers, &programs, &mut out);
    }
    let mut notes = notes(&options, &programs, &bench);
    let (headline, chosen): (Vec<Row>, Vec<Row>) = chosen
        .into_iter()
        .partition(|row| production::scenario(row).is_some());
    let (mut samples, failures) =
        in_production(&options, &bench, &headline, &programs, &mut notes)?;
    let (sites, chosen): (Vec<Row>, Vec<Row>) = chosen
        .into_iter()
        .partition(|row| matches!(row.work, Work::Replication(_)));
    samples.extend(between_sites(&options, &bench, &sites, &mut notes)?);
    let (large, chosen): (Vec<Row>, Vec<Row>) = chosen
        .into_iter()
        .partition(|row| matches!(row.work, Work::Large(..)));
    let large = (large.as_slice(), rounds(&options));
    samples.extend(large::measure(&bench, large, &programs, &mut notes));
    let (trips, chosen): (Vec<Row>, Vec<Row>) = chosen
        .into_iter()
        .partition(|row| Operation::of(row).is_some());
    let round_trips = RoundTrips {
        bench: &bench,
        rows: &trips,
        rounds: rounds(&options),
        programs: &programs,
        earlier: earlier_build(&options)?,
    };
    samples.extend(round_trips.measure(&mut notes)?);
    if !chosen.is_empty() {
        let images = images(&options, &bench, &chosen, &programs)?;
        let rows = (chosen.as_slice(), rounds(&options));
        samples.extend(measure(&bench, rows, &programs, &images, &mut notes)?);
    }
    notes.push(format!(
        "{} rounds, medians, quartiles in brackets",
        rounds(&options)
    ));
    let ours: Vec<&str> = programs
        .iter()
        .filter(|program| program.is_ours())
        .map(ServerKind::name)
        .collect();
    let report = Report::of(samples, &ours, notes);
    publish(&report, &options.output, &mut out)?;
    if failures > 0 {
        bail!("{failures} measurements of the production set-up failed: see the notes");
    }
    Ok(())
}

fn publish(report: &Report, path: &Path, out: &mut impl std::io::Write) -> Result<()> {
    writeln!(out, "\n{}", report.table())?;
    let json = path.with_extension("json");
    std::fs::write(&json, serde_json::to_vec_pretty(report)?)?;
    let svg = path.with_extension("svg");
    picture::draw(report, &svg)?;
    writeln!(out, "{} and {} have it all", json.display(), svg.display())?;
    Ok(())
}

/// The samples of the rows `replication`.
fn between_sites(
    options: &Options,
    bench: &Bench,
    rows: &[Row],
    notes: &mut Vec<String>,
) -> Result<Vec<Sample>> {
    let size = |quick: u64, full: u64| if options.quick { quick } else { full.max(1) };
    let sizes = SiteSizes {
        pushes: size(5, 300),
        images: size(5, options.site_images),
        tags: size(20, options.site_tags),
    };
    let mut samples = Vec::new();
    for row in rows {
        for sample in replication::measure(bench, row, (sizes, rounds(options)), notes)? {
            tell(&mut std::io::stdout(), row, &sample)?;
            samples.push(sample);
        }
    }
    Ok(samples)
}

/// The samples of the rows `production`, and the number of failed ones. A failure gets a note, and the run goes on.
fn in_production(
    options: &Options,
    bench: &Bench,
    rows: &[Row],
    programs: &[ServerKind],
    notes: &mut Vec<String>,
) -> Result<(Vec<Sample>, usize)> {
    let earlier = earlier_build(options)?;
    let (mut samples, mut failures) = (Vec::new(), 0);
    let Some(production) = Production::start(bench, rows, (programs, earlier), notes)? else {
        return Ok((samples, failures));
    };
    for row in rows {
        for measured in (0..rounds(options)).flat_map(|round| production.round(row, round)) {
            match measured {
                Ok(sample) => {
                    tell(&mut std::io::stdout(), row, &sample)?;
                    samples.push(sample);
                }
                Err(error) => {
                    writeln!(std::io::stdout(), "{error:#}")?;
                    failures += 1;
                    notes.push(format!("{error:#}"));
                }
            }
        }
    }
    Ok((samples, failures))
}

/// A registry of the user's that fails in a row gets a note, and the run goes on.
fn measure(
    bench: &Bench,
    (rows, rounds): (&[Row], usize),
    programs: &[ServerKind],
    images: &[(ServerKind, Images)],
    notes: &mut Vec<String>,
) -> Result<Vec<Sample>> {
    let mut samples = Vec::new();
    for row in rows {
        for round in 0..rounds {
            if row.field() == Field::Buckets && bench.weed.is_none() {
                break;
            }

            // A server's turn affects its result, so the order alternates.
            let mut servers = field(row, programs, images);
            if round % 2 == 1 {
                servers.reverse();
            }

            for (program, images) in servers {
                match bench.sample(row, program, images, round) {
                    Ok(sample) => {
                        tell(&mut std::io::stdout(), row, &sample)?;
                        samples.push(sample);
                    }
                    Err(error) if matches!(program, ServerKind::Peer(_)) => {
                        notes.push(format!("{error:#}"));
                    }
                    Err(error) => return Err(error),
                }
            }
        }
    }
    Ok(samples)
}

/// Prints a progress line.
fn tell(out: &mut impl std::io::Write, row: &Row, sample: &Sample) -> Result<()> {
    writeln!(
        out,
        "{:22} {:20} {:>8} {:10} {:>8} {:6} {:>5.0} MiB  others {:.0} %",
        sample.row,
        sample.server,
        figures::short(sample.rate),
        row.unit.rate_name(),
        figures::short(sample.cost),
        row.unit.cost_name(),
        sample.peak,
        sample.others * 100.0,
    )?;
    out.flush()?;
    Ok(())
}

fn chosen(names: &[String]) -> Result<Vec<Row>> {
    if let Some(unknown) = names
        .iter()
        .find(|name| !ROWS.iter().any(|row| row.name.starts_with(*name)))
    {
        bail!("no row begins with {unknown}: --list shows them");
    }
    let is_chosen =
        |row: &&Row| names.is_empty() || names.iter().any(|name| row.name.starts_with(name));
    Ok(ROWS.iter().filter(is_chosen).copied().collect())
}

fn earlier_build(options: &Options) -> Result<Option<String>> {
    let absolute = options.earlier.as_ref().map(std::path::absolute);
    Ok(absolute.transpose()?.map(|path| path.display().to_string()))
}

fn rounds(options: &Options) -> usize {
    if options.quick { 1 } else { options.rounds }
}

fn bench(options: &Options, directory: &Path) -> Result<Bench> {
    let sizes = if options.quick {
        Sizes {
            large: 8 << 20,
            tags: 20,
            repositories: 10,
        }
    } else {
        Sizes {
            large: options.size << 20,
            tags: options.tags.max(1),
            repositories: options.repositories.max(1),
        }
    };
    let time = if options.quick { 0.2 } else { options.seconds };
    let beside = || std::env::current_exe().map(|path| path.with_file_name("roadstead"));
    let roadstead = options.roadstead.clone().map_or_else(beside, Ok)?;
    let roadstead = std::path::absolute(roadstead)?;
    if !roadstead.is_file() {
        bail!(
            "{} does not exist: build it, or name another binary with --roadstead",
            roadstead.display()
        );
    }
    if options.kernel_tls && !Path::new("/proc/net/tls_stat").is_file() {
        bail!("--kernel-tls: this kernel has no TLS; try `modprobe tls`");
    }
    Ok(Bench {
        kernel_tls: options.kernel_tls,
        logs: if options.without_logs { NO_LOGS } else { "" },
        roadstead: roadstead.display().to_string(),
        weed: store::program(),
        directory: directory.to_owned(),
        sizes,
        time: Duration::try_from_secs_f64(time)?,
        certificate: Certificate::new()?,
        is_quick: options.quick,
        kept_roots: std::sync::Mutex::default(),
        drops_caches: !options.keep_caches && !options.quick,
    })
}

/// All installed servers, Roadstead first.
fn programs(options: &Options, roadstead: &str) -> Result<Vec<ServerKind>> {
    let mut all = vec![
        ServerKind::Cluster,
        ServerKind::Machines,
        ServerKind::Roadstead,
        ServerKind::Reference,
    ];
    if let Some(file) = &options.more {
        all.extend(peers::read(file)?.into_iter().map(ServerKind::Peer));
    }
    all.extend([
        ServerKind::Files,
        ServerKind::Gateway,
        ServerKind::NginxProxy,
        ServerKind::HaproxyProxy,
        ServerKind::Bare,
        ServerKind::BareProxy,
    ]);
    all.retain(|program| {
        let is_wanted = options.peers.as_ref().is_none_or(|wanted| {
            wanted
                .iter()
                .any(|name| program.name().starts_with(name.as_str()))
        });
        program.is_ours() || (is_wanted && program.is_installed(roadstead))
    });

    if let Some(earlier) = earlier_build(options)? {
        let roles = [
            ServerKind::Cluster,
            ServerKind::Roadstead,
            ServerKind::Gateway,
        ];
        all.extend(roles.map(|role| role.run_by(&earlier)));
    }
    Ok(all)
}

fn notes(options: &Options, programs: &[ServerKind], bench: &Bench) -> Vec<String> {
    let mut notes = Vec::new();
    if options.without_logs {
        notes.push("Roadstead and nginx log no requests".to_owned());
    }
    if bench.weed.is_none() {
        notes.push("SeaweedFS is not installed, and nothing is measured over a bucket".to_owned());
    }
    for program in [
        ServerKind::Reference,
        ServerKind::Files,
        ServerKind::HaproxyProxy,
    ] {
        if options.peers.is_none()
            && !programs.contains(&program)
            && !program.is_installed(&bench.roadstead)
        {
            notes.push(format!(
                "{} is not installed, and not measured",
                program.name()
            ));
        }
    }
    if !options.quick && bench.idle_connections() < measure::IDLE_CONNECTIONS {
        notes.push(format!(
            "the limit of open files (ulimit -Hn) allows only {} idle connections",
            bench.idle_connections()
        ));
    }
    if !options.keep_caches && !options.quick && !machine::drop_caches() {
        notes.push("the page cache could not be dropped before writes".to_owned());
    }
    notes
}

/// The images to read, pushed once for all servers with the same storage layout.
fn images(
    options: &Options,
    bench: &Bench,
    rows: &[Row],
    programs: &[ServerKind],
) -> Result<Vec<(ServerKind, Images)>> {
    let needed = rows
        .iter()
        .filter(|row| row.reads_shared_images())
        .map(Row::needed)
        .fold(NeededSeeds::default(), |all, row| NeededSeeds {
            large: all.large || row.large,
            tags: all.tags || row.tags,
            repositories: all.repositories || row.repositories,
        });
    let base = options
        .root
        .clone()
        .unwrap_or_else(|| bench.directory.clone());
    let mut images = Vec::new();
    for program in programs {
        let own = match program {
            ServerKind::Roadstead => "shared",
            ServerKind::Peer(peer) if !peer.shares_root => &peer.name,
            _ => continue,
        };
        let root = std::path::absolute(base.join(own))?;
        std::fs::create_dir_all(&root)?;
        let server = Server::start(program, bench.setting(&root, "/v2/"))?;
        let seeds = Seeds::push(&server.target, bench.sizes, needed);
        let seeds = seeds
            .with_context(|| format!("the images could not be pushed to {}", program.name()))?;
        images.push((program.clone(), Images { root, seeds }));
    }
    Ok(images)
}

/// The servers of a row, with the images that each reads.
fn field<'a>(
    row: &Row,
    programs: &'a [ServerKind],
    images: &'a [(ServerKind, Images)],
) -> Vec<(&'a ServerKind, &'a Images)> {
    let takes_part = |program: &&ServerKind| match program.role() {
        ServerKind::Cluster => matches!(
            row.field(),
            Field::Clusters | Field::ClusterAlone | Field::Ours
        ),
        ServerKind::Machines => row.field() == Field::Clusters,
        ServerKind::Reference if row.field() == Field::Ours => false,
        ServerKind::Roadstead | ServerKind::Reference => {
            !matches!(row.field(), Field::Proxies | Field::ClusterAlone)
        }
        ServerKind::Peer(_) => matches!(row.field(), Field::Registries | Field::RegistriesAndFiles),
        ServerKind::Bare => matches!(
            row.name,
            "blob-1k" | "push-1" | "push-8" | "mirror-unlimited"
        ),
        ServerKind::BareProxy => row.name == "proxy-manifest",
        ServerKind::NginxProxy if row.has_limited_upstream() => true,
        ServerKind::Files => matches!(row.field(), Field::RegistriesAndFiles | Field::Tls),
        ServerKind::Gateway | ServerKind::NginxProxy | ServerKind::HaproxyProxy => {
            row.field() == Field::Proxies
        }
        ServerKind::Earlier(_) => false,
    };
    let with_images = |program: &'a ServerKind| {
        let own = images
            .iter()
            .find(|(owner, _)| owner == program)
            .or_else(|| images.first())?;
        Some((program, &own.1))
    };
    programs
        .iter()
        .filter(takes_part)
        .filter_map(with_images)
        .collect()
}
