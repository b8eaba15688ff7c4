//! Code in instructions: blocks to copy, and spans within a sentence.

use leptos::prelude::*;

use crate::components::CopyButton;

/// Lines of code with a button that copies them. Its label is "Copy `subject`".
#[component]
pub(crate) fn CodeBlock(text: String, subject: &'static str) -> impl IntoView {
    let copied = text.clone();
    view! {
        <div class="code-block">
            <pre tabindex="0"><code>{text}</code></pre>
            <CopyButton text=Signal::derive(move || copied.clone()) subject/>
        </div>
    }
    .into_any()
}

/// Renders text in which backticks enclose code.
pub(crate) fn with_code(text: &str) -> AnyView {
    let part = |(index, part): (usize, &str)| {
        let part = part.to_owned();
        if index % 2 == 0 {
            part.into_any()
        } else {
            view! { <code>{part}</code> }.into_any()
        }
    };
    text.split('`')
        .enumerate()
        .map(part)
        .collect_view()
        .into_any()
}
