//! Keeps the user's place: the scroll position and the focus.
//!
//! The browser cannot. It restores the scroll position before a page has fetched its rows, and it drops the focus when the
//! focused element is removed. So after each input, this module follows the page until its requests should have ended.

use std::time::Duration;

use leptos::ev;
use leptos::prelude::*;
use wasm_bindgen::JsCast as _;
use web_sys::{Element, HtmlElement};

const TICK: Duration = Duration::from_millis(100);
/// Number of ticks for which the page is followed after an input.
const TICKS_MAX: u32 = 150;
/// Number of URLs whose place is remembered.
const PLACES_MAX: usize = 50;
/// Elements that can take the place of a removed one, best first.
const SUCCESSORS: [&str; 3] = [".panel h2", "tbody a, tbody button", "h2"];

/// Where the user was at one URL.
#[derive(Clone, Default)]
struct Place {
    url: String,
    scroll_y: f64,
    /// `href` of the link that had the focus.
    link: Option<String>,
}

#[derive(Default)]
struct Tracker {
    /// Least recently visited first.
    places: Vec<Place>,
    /// Place to return to once the page has loaded.
    pending: Option<Place>,
    /// Element of the page that last had the focus.
    focused: Option<Element>,
    /// The rows next to that element, and then its ancestors.
    surroundings: Vec<Element>,
    ticks_left: u32,
}

/// Keeps the place while the current component is mounted.
pub(crate) fn keep_place() {
    let tracker = StoredValue::new_local(Tracker::default());
    let on_input = move |pending: fn(&Tracker) -> Option<Place>| {
        let was_idle = tracker.try_update_value(|tracker| {
            tracker.pending = pending(tracker);
            std::mem::replace(&mut tracker.ticks_left, TICKS_MAX) == 0
        });
        if was_idle == Some(true) {
            schedule(tracker);
        }
    };

    // These events also fire while the tracker itself moves the focus, and it is borrowed then.
    let later = move |update: fn(&mut Tracker)| {
        queue_microtask(move || _ = tracker.try_update_value(update));
    };
    let listeners = [
        window_event_listener(ev::click, move |_| on_input(|_| None)),
        window_event_listener(ev::keydown, move |_| on_input(|_| None)),
        window_event_listener(ev::popstate, move |_| on_input(Tracker::known_place)),
        window_event_listener(ev::scroll, move |_| later(Tracker::record_scroll)),
        window_event_listener(ev::focusin, move |_| later(Tracker::record_focus)),
    ];
    on_cleanup(move || listeners.into_iter().for_each(WindowListenerHandle::remove));
}

fn schedule(tracker: StoredValue<Tracker, LocalStorage>) {
    let tick = move || {
        if tracker.try_update_value(Tracker::tick) == Some(true) {
            schedule(tracker);
        }
    };
    set_timeout(tick, TICK);
}

impl Tracker {
    fn known_place(&self) -> Option<Place> {
        let url = current_url();
        self.places.iter().find(|place| place.url == url).cloned()
    }

    fn update_place(&mut self, change: impl FnOnce(&mut Place)) {
        let mut place = self.known_place().unwrap_or_else(|| Place {
            url: current_url(),
            ..Place::default()
        });
        change(&mut place);

        self.places.retain(|other| other.url != place.url);
        if self.places.len() == PLACES_MAX {
            self.places.remove(0);
        }
        self.places.push(place);
    }

    fn record_scroll(&mut self) {
        // A page that is loading is too short for its position.
        if self.pending.is_none() && !is_loading() {
            self.update_place(|place| place.scroll_y = scroll_y());
        }
    }

    fn record_focus(&mut self) {
        // A dialog or a menu returns the focus to the element that has opened it.
        let is_in = |element: &Element, selector| {
            element.closest(selector).is_ok_and(|found| found.is_some())
        };
        let focused = document().active_element();
        let Some(element) = focused.filter(|element| !is_in(element, "dialog, [popover]")) else {
            return;
        };

        let row = element.closest("tbody tr").ok().flatten();
        let neighbors = row
            .iter()
            .flat_map(|row| [row.next_element_sibling(), row.previous_element_sibling()]);
        let ancestors =
            std::iter::successors(element.parent_element(), |child| child.parent_element());
        let inside_page = ancestors.take_while(|ancestor| is_in(ancestor, ".page"));
        self.surroundings = neighbors.flatten().chain(inside_page).collect();

        if self.pending.is_none() {
            let link = row.and_then(|_| element.get_attribute("href"));
            self.update_place(|place| (place.scroll_y, place.link) = (scroll_y(), link));
        }
        self.focused = Some(element);
    }

    /// Restores what has been lost. Returns `true` if the page is to be followed further.
    fn tick(&mut self) -> bool {
        if !is_loading() {
            if let Some(place) = self.pending.take() {
                place.restore();
            }
            if self.has_lost_focus() {
                self.refocus();
            }
        }

        self.ticks_left -= 1;
        if self.ticks_left == 0 {
            self.pending = None;
        }
        self.ticks_left > 0
    }

    /// Returns `true` if the focused element has disappeared. A user who clicks beside it has not lost anything.
    fn has_lost_focus(&self) -> bool {
        let active = document().active_element();
        active.is_none_or(|active| active.tag_name() == "BODY" || !is_shown(&active))
            && self
                .focused
                .as_ref()
                .is_some_and(|element| !is_shown(element))
    }

    fn refocus(&mut self) {
        self.focused = None;

        // Closing a panel returns to the row that has opened it.
        if let Some(place) = self
            .known_place()
            .filter(|place| place.find_link().is_some())
        {
            return place.restore();
        }

        let Some(nearest) = self.surroundings.iter().find(|element| is_shown(element)) else {
            return;
        };
        let find = |selector: &&str| nearest.query_selector(selector).ok()?.filter(is_shown);
        focus(
            &SUCCESSORS
                .iter()
                .find_map(find)
                .unwrap_or_else(|| nearest.clone()),
        );
    }
}

impl Place {
    fn find_link(&self) -> Option<Element> {
        let href = self
            .link
            .as_ref()?
            .replace('\\', "\\\\")
            .replace('"', "\\\"");
        let found = document().query_selector(&format!("main tbody a[href=\"{href}\"]"));
        found.ok()?.filter(is_shown)
    }

    fn restore(&self) {
        window().scroll_to_with_x_and_y(0.0, self.scroll_y);
        if let Some(link) = self.find_link() {
            focus(&link);
        }
    }
}

fn current_url() -> String {
    window().location().href().unwrap_or_default()
}

fn scroll_y() -> f64 {
    window().scroll_y().unwrap_or_default()
}

fn is_loading() -> bool {
    let busy = document().query_selector("main [aria-busy=true]");
    busy.is_ok_and(|found| found.is_some())
}

fn is_shown(element: &Element) -> bool {
    element.get_bounding_client_rect().width() > 0.0
}

fn focus(element: &Element) {
    let Some(element) = element.dyn_ref::<HtmlElement>() else {
        return;
    };

    // This lets a heading or a container take the focus, without adding it to the tab order.
    if element.tab_index() < 0 {
        element.set_tab_index(-1);
    }
    // Fails only for an element that is not in the document.
    let _ = element.focus();
}
