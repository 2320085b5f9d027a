//! Tests for merging and validating settings. Unit tests share one process, so environment
//! variables are tested in `tests/` instead, with the real binary.

use std::io::Write;

use chisme::internal::Detector;

use super::*;
use crate::config::seed_setting::names;

fn load(flags: &[&str]) -> Result<Settings, String> {
    let argv: Vec<OsString> = ["chisme", "agent"].iter().chain(flags).map(OsString::from).collect();
    Settings::load(&argv).map_err(|error| error.to_string())
}

fn valid(flags: &[&str]) -> Settings {
    load(flags).unwrap_or_else(|error| panic!("{flags:?}: {error}"))
}

fn refused(flags: &[&str]) -> String {
    match load(flags) {
        Ok(_) => panic!("{flags:?} are valid"),
        Err(error) => error,
    }
}

fn config(content: &str) -> tempfile::TempPath {
    // `TMPDIR` may be in the home directory, which messages abbreviate.
    let mut file = tempfile::NamedTempFile::new_in("/tmp").expect("create a temporary file");
    file.write_all(content.as_bytes()).expect("written");
    file.into_temp_path()
}

#[test]
fn name_alone_gives_defaults() {
    let settings = valid(&["--sname", "n1@a"]);
    assert_eq!(settings.name.as_str(), "n1@a");
    assert_eq!(settings.args.cluster.as_str(), "default");
    assert_eq!(settings.seeds, [SeedSetting::Default]);
    assert_eq!(settings.sources.origin("connect"), Origin::Default);
    assert!(settings.bind.is_empty() && settings.args.lifelines);
    assert_eq!(settings.args.down_after, Detector::DEFAULT_DOWN_AFTER);
}

#[test]
fn flag_overrides_config_file() {
    let file = config(
        "sname = 'f@a'\ncluster = 'from-file'\nconnect = ['a.x', 'b.x']\nlifelines = false\nmax_members = 7\n",
    );
    let path = file.to_str().expect("text");
    let settings = valid(&["--config", path]);
    assert_eq!(settings.name.as_str(), "f@a");
    assert_eq!(settings.args.cluster.as_str(), "from-file");
    assert_eq!(names(&settings.seeds), ["a.x", "b.x"]);
    assert_eq!((settings.args.lifelines, settings.args.max_members), (false, Some(7)));
    let flags = ["--config", path, "--name", "n@a.b", "--cluster", "flag", "--connect", "c.x"];
    let settings = valid(&[&flags[..], &["--lifelines=true"]].concat());
    assert_eq!(settings.name.as_str(), "n@a.b", "--name outranks the file's sname");
    assert_eq!(settings.args.cluster.as_str(), "flag");
    assert_eq!(names(&settings.seeds), ["c.x"]);
    assert_eq!(settings.sources.origin("connect").to_string(), "--connect");
    assert!(settings.args.lifelines);
    assert_eq!(settings.text("connect").as_deref(), Some("c.x"));
}

fn load_directory(files: &[(&str, &str)]) -> Result<Settings, String> {
    let dir = tempfile::tempdir_in("/tmp").expect("create a temporary directory");
    for (name, text) in files {
        config(text).persist(dir.path().join(name)).expect("move the file");
    }
    load(&["--config", dir.path().to_str().expect("text")])
}

#[test]
fn files_of_a_directory_add_up() {
    let settings = load_directory(&[
        ("agent.toml", "sname = 'n@a'\ntags.zone = 'a'\n[[service]]\nname = 'db'\nport = 1"),
        ("web.toml", "max_members = 7\ntags.rack = 'b'\n[[service]]\nname = 'web'\nport = 2"),
        ("x.toml", "tag = ['x=1']"),
        ("y.toml", "tag = 'y=1,z=1'"),
        ("web.toml.dpkg-old", "ignored"),
        (".tmp.web.toml", "ignored"),
    ]);
    let settings = settings.expect("valid");
    assert!(settings.tags.keys().eq(["rack", "x", "y", "z", "zone"]));
    assert!(settings.services.keys().eq(["db", "web"]));
    assert!(settings.sources.origin("max_members").to_string().ends_with("web.toml"));
}

#[test]
fn entry_that_is_set_twice_names_both_files() {
    for (one, other) in [
        ("connect = 'a.x'", "seed = 'b.x'"),
        ("sname = 'n@a'", "name = 'n@b'"),
        ("sname = 'n@a'\ncookie = 'x'", "cookie_file = '/c'"),
        ("tags.zone = 'a'", "tags.zone = 'b'"),
        ("tag = ['zone=a']", "tags.zone = 'b'"),
        ("[[service]]\nname = 'db'\nport = 1", "[[service]]\nname = 'pg'\nid = 'db'\nport = 2"),
    ] {
        let error = load_directory(&[("a.toml", one), ("b.toml", other)]).err().expect(one);
        assert!(error.contains("a.toml") && error.contains("b.toml"), "{error}");
    }
}

#[test]
fn none_turns_seeding_off() {
    let seeds = |more: &[&str]| load(&[&["--sname", "n@a", "--connect"], more].concat());
    assert!(seeds(&["none"]).is_ok_and(|settings| settings.seeds.is_empty()));
    let several = seeds(&["x.y", "10.0.0.7:4747", "--connect", "z.y"]);
    assert!(
        several.is_ok_and(|settings| names(&settings.seeds) == ["x.y", "10.0.0.7:4747", "z.y"])
    );
    assert!(refused(&["--sname", "n@a", "--connect", "none", "x.y"]).contains("be combined"));
}

#[test]
fn invalid_setting_is_quoted_with_origin() {
    for (flag, value, part) in [
        ("--sname", "n 1@a", "' ' is not allowed"),
        ("--bind", "nowhere", "IP:PORT"),
        ("--dns-server", "10.0.0.7:0", "a port above 0"),
        ("--cluster", "a b", "' ' is not allowed"),
        ("--events", "xml", "expected json"),
        ("--connect", "no seed", "is not a seed"),
        ("--down-after", "499ms", "from 500ms to 5m"),
        ("--down-after", "301s", "from 500ms to 5m"),
        ("--max-freeze", "3s", "from 4s"),
        ("--lifelines", "maybe", "true or false"),
        ("--allow", "10.0.0.1", "such as 10.0.0.0/8"),
        ("--max-members", "0", "above 0"),
        ("--max-members", "many", "above 0"),
        ("--forget-after", "soon", "such as 72h"),
        ("--log", "loud", "debug"),
        ("--http", "here", "IP:PORT"),
    ] {
        let error = refused(&[flag, value]);
        let start = format!("{flag}: {value:?}");
        assert!(error.starts_with(&start) && error.contains(part), "{error}");
    }
    for addr in ["0.0.0.0:4747", "[::]:0", "224.0.0.1:4747", "255.255.255.255:4747"] {
        let error = refused(&["--sname", "n@a", "--advertise", addr]);
        assert!(error.starts_with(&format!("--advertise: \"{addr}\"")), "{error}");
    }
    for flag in ["--cookie-file", "--accept-cookie-file", "--config", "--runtime-dir"] {
        let error = refused(&["--sname", "n@a", flag, ""]);
        assert!(error.starts_with(flag) && error.contains("value is required"), "{error}");
    }
    let error = refused(&["--sname", "n@a", "--bind", "10.0.0.7:1", "--bind", "10.0.0.8:1"]);
    assert!(error.starts_with("--bind: 10.0.0.8:1 is a second address"), "{error}");
    let file = config("bind = ['nowhere']\n");
    let path = file.to_str().expect("text");
    let error = refused(&["--sname", "n@a", "--config", path]);
    assert!(error.starts_with(&format!("`bind` in {path}: \"nowhere\"")), "{error}");
    assert!(refused(&[]).contains("--sname node1"));
}

#[test]
fn sname_conflicts_with_name() {
    let error = refused(&["--sname", "n@a", "--name", "n@a.b"]);
    assert!(error.contains("--sname \"n@a\" and --name \"n@a.b\""), "{error}");
}

#[test]
fn cookie_flag_overrides_cookie_files() {
    let file = config("cookie = 'from the config file'\n");
    let path = file.to_str().expect("text");
    let with = |more: &[&str]| {
        let cookie = valid(&[&["--sname", "n@a", "--config", path], more].concat()).cookie;
        (cookie.text.map(|(origin, _)| origin), cookie.file.map(|(origin, _)| origin))
    };
    assert_eq!(with(&[]), (Some(format!("`cookie` in {path}")), None));
    assert_eq!(with(&["--cookie-file", "/c"]), (None, Some("--cookie-file".to_owned())));
    let both = ["--cookie-file", "/c", "--cookie", "-secret"];
    assert_eq!(with(&both), (Some("--cookie".to_owned()), None));
    let both = config("cookie = 'x'\ncookie_file = '/c'\n");
    let error = refused(&["--sname", "n@a", "--config", both.to_str().expect("text")]);
    assert!(error.contains("both set"), "{error}");
}

#[test]
fn settings_that_need_a_restart_are_reported() {
    let before = valid(&["--sname", "n@a", "--connect", "a.x"]);
    let after = valid(&["--sname", "n@a", "--connect", "b.x", "--max-members", "7"]);
    assert_eq!(after.restart_needed(&before.startup_values()), ["max_members"]);
}
