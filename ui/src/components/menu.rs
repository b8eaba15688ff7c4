//! Button that opens a small menu, for the actions of a row or a page that are rare or dangerous.

use std::cell::Cell;

use kvorum_ui_logic::icons::IconName;
use leptos::ev::MouseEvent;
use leptos::prelude::*;
use wasm_bindgen::JsCast as _;
use web_sys::{Element, HtmlElement};

use crate::components::Icon;

/// Distance between the button and its menu, in pixels.
const OFFSET: f64 = 4.0;

thread_local! {
    static NEXT_ID: Cell<u32> = const { Cell::new(0) };
}

/// Menu whose `children` are buttons and links; those of class `destructive` are red. `label` is the accessible name.
///
/// It is a popover, so the browser closes it on Esc and on a click elsewhere, and no scrolling table clips it.
#[component]
pub(crate) fn Menu(
    #[prop(into)] label: Signal<String>,
    /// Content of the button. The default is three dots.
    #[prop(optional)]
    face: Option<AnyView>,
    children: Children,
) -> impl IntoView {
    let id = format!("menu-{}", NEXT_ID.replace(NEXT_ID.get().wrapping_add(1)));
    let face = face.unwrap_or_else(|| view! { <Icon shape=IconName::More/> }.into_any());

    let inset = RwSignal::new(String::new());
    let place = move |event: MouseEvent| inset.set(inset_beside(&event).unwrap_or_default());
    let close = |event: MouseEvent| {
        let menu = event
            .current_target()
            .and_then(|menu| menu.dyn_into::<HtmlElement>().ok());
        // Fails only if the chosen action has removed the menu.
        let _ = menu.map(|menu| menu.hide_popover());
    };

    view! {
        <button class="ghost square menu-button" type="button" popovertarget=id.clone() aria-label=label on:click=place>{face}</button>
        <div class="menu" id=id popover="auto" style:inset=inset on:click=close>{children()}</div>
    }
    .into_any()
}

/// Returns the CSS `inset` that puts a menu below the clicked button, or above it near the bottom of the window.
fn inset_beside(event: &MouseEvent) -> Option<String> {
    let button = event
        .current_target()?
        .dyn_into::<Element>()
        .ok()?
        .get_bounding_client_rect();
    let viewport = document().document_element()?;
    let right = f64::from(viewport.client_width()) - button.right();
    let height = f64::from(viewport.client_height());

    Some(if button.bottom() < height * 0.75 {
        format!("{}px {right}px auto auto", button.bottom() + OFFSET)
    } else {
        format!("auto {right}px {}px auto", height - button.top() + OFFSET)
    })
}
