//! Checks the Markdown files of the repository against each other, and against the code.

use std::fs;
use std::path::{Path, PathBuf};

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};
use walkdir::WalkDir;

/// The repository root, relative to the package directory in which Cargo runs tests.
const REPOSITORY: &str = "../..";

#[test]
fn links_lead_to_existing_files_and_headings() {
    let mut broken = Vec::new();
    for page in files(REPOSITORY, "md") {
        for link in links(&page) {
            if !link.is_external() && !link.exists() {
                broken.push(format!("{}: {}", page.display(), link.destination));
            }
        }
    }
    assert!(broken.is_empty(), "broken links: {broken:#?}");
}

/// The end-to-end tests run the example, so this makes them cover the pages too.
#[test]
fn front_pages_show_the_same_opening_and_program() {
    let example = read(Path::new("../chisme-examples/examples/failure_detection.rs"));
    let (_, program) = example.split_once("\n\n").expect("the program follows its description");
    let readme = read(Path::new("../../README.md"));
    let opening = readme.split("\n\n").nth(1).expect("a paragraph follows the title");
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    for page in ["../../README.md", "../chisme/README.md", "../chisme/src/lib.rs"] {
        let text = words(&read(Path::new(page)).replace("//!", ""));
        assert!(text.contains(&words(opening)), "{page} has another opening");
        assert!(text.contains(&words(program)), "{page} has another program");
    }
    assert!(read(Path::new("src/tutorials/embed.md")).contains(program));
}

#[test]
fn summary_lists_each_page() {
    let summary = Path::new("src/SUMMARY.md");
    let listed: Vec<PathBuf> = links(summary).into_iter().map(|link| link.file).collect();
    for page in files("src", "md") {
        assert!(page == summary || listed.contains(&page), "add {} to SUMMARY.md", page.display());
    }
}

/// Every test cited by the guarantees and security pages must exist. A citation is a link whose
/// text is the test's name and whose target is its file.
#[test]
fn tests_named_by_promises_exist() {
    for page in ["src/reference/guarantees.md", "src/explanation/security.md"] {
        let mut count = 0;
        for link in links(Path::new(page)) {
            let Some(name) = &link.code else { continue };
            let definition = match link.file.extension().and_then(|extension| extension.to_str()) {
                Some("rs") => format!("fn {name}("),
                Some("py") => format!("def {name}("),
                _ => continue,
            };
            assert!(read(&link.file).contains(&definition), "{page}: no test {name}");
            count += 1;
        }
        assert!(count >= 10, "{page} names only {count} tests");
    }
}

#[test]
fn only_guarantees_and_protocol_say_never_or_always() {
    let mut pages = files("src", "md");
    pages.retain(|page| !page.ends_with("guarantees.md") && !page.ends_with("protocol.md"));
    pages.push(Path::new(REPOSITORY).join("README.md"));
    pages.extend(files("../faults/guide", "md"));
    let mut claims = Vec::new();
    for page in pages {
        for line in read(&page).lines() {
            // Allow "never" in quotes, or as a measured result in a table cell.
            let text = line.to_lowercase().replace("| never", "").replace("\"never\"", "");
            if text.contains("never") && !text.contains("whenever") || text.contains("always") {
                claims.push(format!("{}: {line}", page.display()));
            }
        }
    }
    assert!(claims.is_empty(), "state these on the guarantees page, with a test: {claims:#?}");
}

/// Each message quoted in the first column of the troubleshooting tables must exist in the source.
#[test]
fn troubleshooting_messages_exist_in_the_source() {
    let mut code = String::new();
    for name in ["chisme", "chisme-cli", "chisme-proto"] {
        for file in files(&format!("../{name}/src"), "rs") {
            let source = read(&file);
            let lines =
                source.lines().take_while(|line| *line != "mod tests {").map(str::trim_start);
            for line in lines.filter(|line| !line.starts_with("//")) {
                // Strip trailing backslashes to rejoin string literals that span several lines.
                code += line.trim_end_matches('\\');
            }
        }
    }
    let page = read(Path::new("src/how-to/troubleshooting.md"));
    let rows: Vec<&str> = page.lines().filter(|line| line.starts_with("| `")).collect();
    assert!(rows.len() > 10, "{rows:?}");
    for row in rows {
        let first_cell = row.split(" | ").next().expect("a row has a cell");
        for message in first_cell.split('`').skip(1).step_by(2) {
            assert!(code.contains(message), "the code has no message {message:?}");
        }
    }
}

struct Link {
    /// The link target as written in the page.
    destination: String,
    file: PathBuf,
    /// The link text, if it is a code span.
    code: Option<String>,
}

impl Link {
    fn is_external(&self) -> bool {
        self.destination.contains("://")
    }

    fn exists(&self) -> bool {
        match self.destination.split_once('#') {
            Some((_, anchor)) => {
                self.file.is_file() && anchors(&self.file).iter().any(|known| known == anchor)
            }
            None => self.file.exists(),
        }
    }
}

/// Returns the links and images of a page.
fn links(page: &Path) -> Vec<Link> {
    let text = read(page);
    let mut events = Parser::new_ext(&text, Options::ENABLE_TABLES).peekable();
    let mut links = Vec::new();
    while let Some(event) = events.next() {
        let Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) = event else {
            continue;
        };
        let file = match dest_url.split('#').next() {
            None | Some("") => page.to_owned(),
            Some(path) => page.parent().expect("a page is in a folder").join(path),
        };
        let code = match events.peek() {
            Some(Event::Code(code)) => Some(code.to_string()),
            _ => None,
        };
        links.push(Link { destination: dest_url.to_string(), file, code });
    }
    links
}

/// Returns the anchors that GitHub and mdBook generate for a page's headings.
fn anchors(page: &Path) -> Vec<String> {
    let mut anchors = Vec::new();
    let mut heading = String::new();
    for event in Parser::new(&read(page)) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(text) | Event::Code(text) => heading += &text,
            Event::End(TagEnd::Heading(_)) => {
                heading
                    .retain(|character| character.is_alphanumeric() || " -_".contains(character));
                anchors.push(heading.to_lowercase().replace(' ', "-"));
            }
            _ => {}
        }
    }
    anchors
}

/// Recursively lists the files in `folder` with the given extension, skipping `target` and `.git`.
fn files(folder: &str, extension: &str) -> Vec<PathBuf> {
    let skipped = ["target", ".git"];
    let entries = WalkDir::new(folder).into_iter();
    let mut files = Vec::new();
    for entry in entries.filter_entry(|entry| skipped.iter().all(|name| entry.file_name() != *name))
    {
        let path = entry.expect("the folder can be listed").into_path();
        if path.extension().is_some_and(|found| found == extension) {
            files.push(path);
        }
    }
    assert!(!files.is_empty(), "{folder} has no .{extension} file");
    files
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}
