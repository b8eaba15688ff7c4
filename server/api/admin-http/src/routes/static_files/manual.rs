//! Renders the Markdown pages in `assets/manual` to HTML.

use std::collections::HashMap;
use std::fs;
use std::io;
use std::path::Path;

use pulldown_cmark::{Alignment, CodeBlockKind, CowStr, Event, Options, Parser, Tag, TagEnd, html};

/// Tables with more columns scroll sideways on a phone; others show each row as a block.
const COLUMNS_MAX: usize = 4;

/// Rendered page.
struct Page {
    name: String,
    title: String,
    /// Heading under which the index lists the page; empty for the index itself.
    group: String,
    body: String,
    /// ID and text of the second-level headings.
    sections: Vec<(String, String)>,
    passages: Vec<Passage>,
}

/// Plain text from one heading to the next, which is one search result.
struct Passage {
    /// ID of the heading; empty for the page's title.
    id: String,
    heading: String,
    text: String,
}

/// Returns the name and content of every file of the manual.
pub(super) fn files(assets: &Path) -> io::Result<Vec<(String, Vec<u8>)>> {
    let template = fs::read_to_string(assets.join("manual.html"))?;
    let mut files = vec![(
        "manual.css".to_owned(),
        [
            fs::read(assets.join("tokens.css"))?,
            fs::read(assets.join("manual.css"))?,
        ]
        .concat(),
    )];
    for name in ["theme.js", "search.js", "icon.svg", "inter.woff2"] {
        files.push((name.to_owned(), fs::read(assets.join(name))?));
    }

    let mut pages = Vec::new();
    let sources = assets.join("manual");
    for name in file_names(&sources)? {
        let path = sources.join(&name);
        match name.strip_suffix(".md") {
            Some(name) => pages.push(render(name, &fs::read_to_string(&path)?)),
            None => files.push((name, fs::read(&path)?)),
        }
    }

    sort_into_groups(&mut pages, &fs::read_to_string(sources.join("index.md"))?);

    // Images that no page references are only used by the README.
    files.retain(|(name, _)| {
        !name.ends_with(".png")
            || pages
                .iter()
                .any(|page| page.body.contains(&format!("/manual/{name}")))
    });

    for index in 0..pages.len() {
        files.push((
            format!("{}.html", pages[index].name),
            fill(&template, &pages, index, ""),
        ));
    }

    if !pages.is_empty() {
        let notice =
            "<p class=\"notice\" role=\"alert\">The manual has no such page. Available pages:</p>";
        files.push(("404.html".to_owned(), fill(&template, &pages, 0, notice)));
    }

    files.push(("search.tsv".to_owned(), search_index(&pages).into_bytes()));
    files.sort();
    Ok(files)
}

/// Orders and groups the pages as the index lists them, after the index itself.
fn sort_into_groups(pages: &mut [Page], index: &str) {
    let position = |page: &Page| index.find(&format!("]({}.md)", page.name));
    pages.sort_by_key(|page| (page.name != "index", position(page), page.name.clone()));

    for page in pages {
        let mut above = index[..position(page).unwrap_or(0)].lines().rev();
        let heading = above.find_map(|line| line.strip_prefix("## "));
        page.group = escape(heading.unwrap_or_default());
    }
}

/// Returns the index for `search.js`: one line per passage with its URL, page, heading and text, separated by tabs.
fn search_index(pages: &[Page]) -> String {
    let collapse = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut index = String::new();
    for page in pages.iter().filter(|page| page.name != "index") {
        let title = page
            .passages
            .first()
            .map_or("", |first| first.heading.as_str());
        for passage in &page.passages {
            let mut url = page_url(&page.name);
            if !passage.id.is_empty() {
                url.push('#');
                url.push_str(&passage.id);
            }

            let fields = [
                url.as_str(),
                title,
                passage.heading.as_str(),
                passage.text.as_str(),
            ];
            index.push_str(&fields.map(collapse).join("\t"));
            index.push('\n');
        }
    }
    index
}

/// Returns the paths of all files below `dir`, relative to it.
fn file_names(dir: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type()?.is_dir() {
            let nested = file_names(&entry.path())?;
            names.extend(nested.iter().map(|file| format!("{name}/{file}")));
        } else {
            names.push(name);
        }
    }
    Ok(names)
}

/// Returns a link to `page`, as shown on the page `current`.
fn page_link(page: &Page, current: &Page) -> String {
    let state = if page.name == current.name {
        " aria-current=\"page\""
    } else {
        ""
    };
    let text = if page.name == "index" {
        "Contents"
    } else {
        &page.title
    };
    format!("<a href=\"{}\"{state}>{text}</a>", page_url(&page.name))
}

/// Renders the list of pages. Only the group of the page `current` is expanded.
fn sidebar(pages: &[Page], current: &Page) -> String {
    let group = |pages: &[Page]| {
        let item = |page| format!("<li>{}</li>\n", page_link(page, current));
        let items: String = pages.iter().map(item).collect();

        let name = &pages[0].group;
        if name.is_empty() {
            return items;
        }

        let open = if *name == current.group { " open" } else { "" };
        format!("<li><details{open}><summary>{name}</summary><ul>\n{items}</ul></details></li>\n")
    };
    pages
        .chunk_by(|a, b| a.group == b.group)
        .map(group)
        .collect()
}

/// Renders the page at `index` into the shared template.
fn fill(template: &str, pages: &[Page], index: usize, notice: &str) -> Vec<u8> {
    let page = &pages[index];
    let section =
        |(id, text): &(String, String)| format!("<li><a href=\"#{id}\">{text}</a></li>\n");
    let next = pages
        .get(index + 1)
        .map(|next| format!("<p class=\"next\">Next: {}</p>", page_link(next, page)));

    template
        .replace("{title}", &page.title)
        .replace("{pages}", &sidebar(pages, page))
        .replace(
            "{sections}",
            &page.sections.iter().map(section).collect::<String>(),
        )
        .replace("{next}", &next.unwrap_or_default())
        .replace("{body}", &format!("{notice}{}", page.body))
        .into_bytes()
}

fn render(name: &str, markdown: &str) -> Page {
    let options = Options::ENABLE_TABLES | Options::ENABLE_STRIKETHROUGH | Options::ENABLE_GFM;
    let mut renderer = Renderer {
        page: name,
        ..Renderer::default()
    };
    let events = Parser::new_ext(markdown, options)
        .flat_map(|event| renderer.convert(event))
        .collect::<Vec<_>>();
    let mut body = String::with_capacity(markdown.len() * 2);
    html::push_html(&mut body, events.into_iter());

    Page {
        name: name.to_owned(),
        title: if renderer.title.is_empty() {
            name.to_owned()
        } else {
            renderer.title
        },
        group: String::new(),
        body,
        sections: renderer.sections,
        passages: renderer.passages,
    }
}

/// Extends the plain HTML with self-linking headings, rewritten internal links and responsive tables.
#[derive(Default)]
struct Renderer<'a> {
    /// Path of the page in the manual, which its links are relative to.
    page: &'a str,
    title: String,
    sections: Vec<(String, String)>,
    passages: Vec<Passage>,
    /// Number of times each heading ID has been used.
    ids: HashMap<String, usize>,
    /// Events of the current heading, buffered because its ID depends on the full text.
    heading: Option<Vec<Event<'a>>>,
    table: Table,
}

/// State of the table being rendered.
#[derive(Default)]
struct Table {
    alignments: Vec<Alignment>,
    labels: Vec<String>,
    column: usize,
    in_head: bool,
}

impl<'a> Renderer<'a> {
    fn convert(&mut self, event: Event<'a>) -> Vec<Event<'a>> {
        self.collect_text(&event);

        let event = match event {
            Event::Start(Tag::Link {
                link_type,
                dest_url,
                title,
                id,
            }) => {
                let dest_url = link_url(self.page, &dest_url).into();
                Event::Start(Tag::Link {
                    link_type,
                    dest_url,
                    title,
                    id,
                })
            }
            Event::Start(Tag::Image {
                link_type,
                dest_url,
                title,
                id,
            }) => {
                let dest_url = link_url(self.page, &dest_url).into();
                Event::Start(Tag::Image {
                    link_type,
                    dest_url,
                    title,
                    id,
                })
            }
            // Focusable, so that the keyboard can scroll it.
            Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(_) | CodeBlockKind::Indented)) => {
                Event::Html("<pre tabindex=\"0\"><code>".into())
            }
            Event::End(TagEnd::CodeBlock) => Event::Html("</code></pre>\n".into()),
            Event::Start(Tag::Heading { .. }) => {
                self.heading = Some(Vec::new());
                return Vec::new();
            }
            Event::End(TagEnd::Heading(level)) => return self.heading(level as usize),
            other => other,
        };
        if let Some(heading) = &mut self.heading {
            heading.push(event);
            return Vec::new();
        }

        vec![self.table.convert(event)]
    }

    /// Appends the text of `event` to the current passage.
    fn collect_text(&mut self, event: &Event<'_>) {
        if self.heading.is_none()
            && let Some(passage) = self.passages.last_mut()
        {
            match event {
                Event::Start(Tag::Paragraph | Tag::Item | Tag::TableCell | Tag::CodeBlock(_)) => {
                    passage.text.push(' ')
                }
                other => passage.text.push_str(&event_text(other)),
            }
        }
    }

    fn heading(&mut self, level: usize) -> Vec<Event<'a>> {
        let events = self.heading.take().unwrap_or_default();
        let text: String = events.iter().map(event_text).collect();
        let id = self.unique_id(&text);
        let escaped = escape(&text);
        self.passages.push(Passage {
            id: if level == 1 {
                String::new()
            } else {
                id.clone()
            },
            heading: text,
            text: String::new(),
        });

        match level {
            1 => self.title.clone_from(&escaped),
            2 => self.sections.push((id.clone(), escaped)),
            _ => {}
        }

        let open = match level {
            1 => format!("<h1 id=\"{id}\">"),
            _ => format!("<h{level} id=\"{id}\"><a href=\"#{id}\">"),
        };
        let close = if level == 1 {
            "</h1>\n".to_owned()
        } else {
            format!("</a></h{level}>\n")
        };

        let mut all = vec![Event::Html(open.into())];
        all.extend(events);
        all.push(Event::Html(close.into()));
        all
    }

    /// Returns the ID that GitHub gives to a heading, so that links work in both places.
    fn unique_id(&mut self, text: &str) -> String {
        let kept = text
            .chars()
            .filter(|char| char.is_alphanumeric() || " -_".contains(*char));
        let id: String = kept
            .map(|char| if char == ' ' { '-' } else { char })
            .flat_map(char::to_lowercase)
            .collect();
        let uses = self.ids.entry(id.clone()).or_default();
        *uses += 1;

        match *uses {
            1 => id,
            uses => format!("{id}-{}", uses - 1),
        }
    }
}

impl Table {
    fn convert<'a>(&mut self, event: Event<'a>) -> Event<'a> {
        let html: CowStr<'a> = match event {
            Event::Start(Tag::Table(alignments)) => {
                let class = if alignments.len() > COLUMNS_MAX {
                    "wide"
                } else {
                    "rows"
                };
                *self = Self {
                    alignments,
                    ..Self::default()
                };
                format!("<div class=\"table\" tabindex=\"0\" role=\"group\" aria-label=\"Table\"><table class=\"{class}\">")
                    .into()
            }
            Event::End(TagEnd::Table) => "</tbody></table></div>\n".into(),
            Event::Start(Tag::TableHead) => {
                self.in_head = true;
                "<thead><tr>".into()
            }
            Event::End(TagEnd::TableHead) => {
                self.in_head = false;
                "</tr></thead><tbody>\n".into()
            }
            Event::Start(Tag::TableRow) => {
                self.column = 0;
                "<tr>".into()
            }
            Event::End(TagEnd::TableRow) => "</tr>\n".into(),
            Event::Start(Tag::TableCell) => self.open_cell().into(),
            Event::End(TagEnd::TableCell) => {
                self.column += 1;
                if self.in_head { "</th>" } else { "</td>" }.into()
            }
            other => {
                if self.in_head
                    && let Some(label) = self.labels.last_mut()
                {
                    label.push_str(&event_text(&other));
                }
                return other;
            }
        };
        Event::Html(html)
    }

    fn open_cell(&mut self) -> String {
        let class = match self.alignments.get(self.column) {
            Some(Alignment::Right) => " class=\"right\"",
            _ => "",
        };
        if self.in_head {
            self.labels.push(String::new());
            return format!("<th scope=\"col\"{class}>");
        }

        // A two-column table is readable without cell labels.
        let label = self
            .labels
            .get(self.column)
            .filter(|_| self.labels.len() > 2)
            .map(|label| escape(label))
            .unwrap_or_default();
        format!("<td{class} data-label=\"{label}\">")
    }
}

/// Returns the URL for the target of a link on `page`. Pages and images of the manual are served under `/manual`.
fn link_url(page: &str, target: &str) -> String {
    let (file, section) = target.split_at(target.find('#').unwrap_or(target.len()));
    if file.is_empty() || file.contains(':') {
        return target.to_owned();
    }

    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in file.split('/') {
        if part == ".." {
            parts.pop();
        } else {
            parts.push(part);
        }
    }

    let path = parts.join("/");
    page_url(path.strip_suffix(".md").unwrap_or(&path)) + section
}

/// Returns the URL of a page or file of the manual.
fn page_url(name: &str) -> String {
    match name {
        "index" => "/manual".to_owned(),
        _ => format!("/manual/{name}"),
    }
}

fn event_text(event: &Event<'_>) -> String {
    match event {
        Event::Text(text) | Event::Code(text) => text.to_string(),
        Event::SoftBreak | Event::HardBreak => " ".to_owned(),
        _ => String::new(),
    }
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('"', "&quot;")
}
