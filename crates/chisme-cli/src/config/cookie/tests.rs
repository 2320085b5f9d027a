use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use chisme::Cookie;
use chisme_terminal::UsageError;

use super::generate::generate;
use super::read::LoadedCookie;
use super::sources::CookieSources;
use crate::api::cookie_text::CookieText;

fn cookie_file(dir: &Path, content: &str, mode: u32) -> PathBuf {
    let path = dir.join("cookie");
    std::fs::write(&path, content).expect("written");
    std::fs::set_permissions(&path, PermissionsExt::from_mode(mode)).expect("set permissions");
    path
}

fn find_in(path: PathBuf) -> Result<LoadedCookie, UsageError> {
    CookieSources { text: None, file: Some(("--cookie-file".to_owned(), path)) }.find()
}

#[test]
fn cookie_file_is_read_without_line_ending() {
    let dir = tempfile::tempdir_in("/tmp").expect("create a temporary directory");
    for content in ["malla_secret", "malla_secret\n", "malla_secret\r\n", "\u{feff}malla_secret\n"]
    {
        let found = find_in(cookie_file(dir.path(), content, 0o600)).expect(content);
        assert_eq!(found.cookie, Cookie::new("malla_secret").expect("valid"));
    }
    let found = find_in(cookie_file(dir.path(), " two \n\n", 0o600)).expect("valid");
    assert_eq!(found.cookie, Cookie::new("two").expect("valid"));
}

#[test]
fn cookie_file_readable_by_others_is_rejected() {
    let dir = tempfile::tempdir_in("/tmp").expect("create a temporary directory");
    for mode in [0o644, 0o640, 0o604, 0o622] {
        let path = cookie_file(dir.path(), "malla_secret", mode);
        let error = find_in(path.clone()).expect_err("refused").to_string();
        let fix = format!("(mode {mode:04o}); chmod 600 {}", path.display());
        assert!(error.contains(&fix), "{error}");
        assert!(!error.contains("malla_secret"), "{error}");
    }
}

#[test]
fn empty_cookie_is_rejected() {
    let dir = tempfile::tempdir_in("/tmp").expect("create a temporary directory");
    let error = find_in(cookie_file(dir.path(), "\n", 0o600)).expect_err("empty").to_string();
    assert!(error.contains("empty") && error.contains("chisme cookie"), "{error}");
    let text = Some(("CHISME_COOKIE".to_owned(), CookieText(String::new())));
    let error = CookieSources { text, file: None }.find().expect_err("empty").to_string();
    assert!(error.starts_with("CHISME_COOKIE: the cookie is empty"), "{error}");
}

#[test]
fn placeholder_or_comment_in_a_file_is_rejected() {
    let dir = tempfile::tempdir_in("/tmp").expect("create a temporary directory");
    for (content, cause) in
        [("${SECRET}\n", "not expanded"), ("# prod\nhunter2\n", "several lines")]
    {
        let error =
            find_in(cookie_file(dir.path(), content, 0o600)).expect_err(content).to_string();
        assert!(error.starts_with("cookie file /") && error.contains(cause), "{error}");
        assert!(!error.contains("SECRET") && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn cookie_text_takes_precedence_over_file() {
    let text = Some(("--cookie".to_owned(), CookieText("from the flag".to_owned())));
    let file = Some(("--cookie-file".to_owned(), PathBuf::from("/nonexistent")));
    let found = CookieSources { text, file }.find().expect("found");
    assert_eq!(found.cookie, Cookie::new("from the flag").expect("valid"));
    assert_eq!(found.origin, "--cookie");
}

#[test]
fn generated_cookie_file_is_private_and_not_overwritten() {
    let dir = tempfile::tempdir_in("/tmp").expect("create a temporary directory");
    let path = generate(Some(dir.path().join("new"))).expect("generate a cookie");
    assert_eq!(path.metadata().expect("the path exists").mode() & 0o777, 0o400);
    let text = std::fs::read_to_string(&path).expect("readable");
    assert!(text.len() == 65 && text.trim_end().chars().all(|c| c.is_ascii_hexdigit()));
    let found = find_in(path.clone()).expect("valid");
    assert!(found.warnings().is_empty());
    let error = generate(Some(path.clone())).expect_err("exists").to_string();
    assert!(error.contains("not overwritten"), "{error}");
    assert_eq!(std::fs::read_to_string(&path).expect("readable"), text);
    let other = generate(Some(dir.path().join("other"))).expect("generate a cookie");
    assert_ne!(std::fs::read_to_string(other).expect("readable"), text);
}

#[test]
fn short_cookie_gives_warning() {
    let dir = tempfile::tempdir_in("/tmp").expect("create a temporary directory");
    let found = find_in(cookie_file(dir.path(), "malla_secret", 0o600)).expect("accepted");
    let warning = found.warnings().concat();
    assert!(warning.contains("chisme cookie") && !warning.contains("malla"), "{warning}");
}
