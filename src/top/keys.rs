//! Handles keys: the sort column, the marked row, help and pause.

use std::cmp::Ordering;

use cairn_engine::fs::DatanodeInfo;
use cairn_proto::sort::SharedSort;
use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use super::sample::{Flow, Sample};

/// Number of rows in a page.
const PAGE: usize = 10;

/// Sort column of the datanodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Order {
    /// Number.
    #[default]
    Node,
    /// Liveness, dead ones first.
    State,
    /// Used share of the space, the fullest first.
    Used,
    /// Bytes sent to readers.
    Read,
    /// Bytes received from writers.
    Written,
    /// Time since the last heartbeat.
    Heard,
}

impl Order {
    /// All columns, in their order.
    pub const ALL: [Order; 6] =
        [Order::Node, Order::State, Order::Used, Order::Read, Order::Written, Order::Heard];

    fn compare(self, sample: &Sample, a: &DatanodeInfo, b: &DatanodeInfo) -> Ordering {
        let flow = |node: &DatanodeInfo| sample.flows.get(&node.node).copied().unwrap_or(Flow::default());
        match self {
            Order::Node => Ordering::Equal,
            Order::State => b.liveness.cmp(&a.liveness),
            Order::Used => share(b).total_cmp(&share(a)),
            Order::Read => flow(b).read.total_cmp(&flow(a).read),
            Order::Written => flow(b).written.total_cmp(&flow(a).written),
            Order::Heard => b.last_heard_ms.cmp(&a.last_heard_ms),
        }
        .then(a.node.cmp(&b.node))
    }
}

/// Returns the used share of the space.
pub fn share(node: &DatanodeInfo) -> f64 {
    let whole = node.used.saturating_add(node.available);
    if whole == 0 { 0.0 } else { node.used as f64 / whole as f64 }
}

/// The user's selection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selection {
    /// Sort column.
    pub order: Order,
    /// Whether the order is reversed.
    pub reversed: bool,
    /// The marked row.
    pub row: usize,
    /// Whether users and clients take the place of the datanodes.
    pub clients: bool,
    /// Whether the help is shown.
    pub help: bool,
    /// Whether the screen is paused.
    pub paused: bool,
}

/// Action for the main loop after a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Draw the screen again.
    Draw,
    /// Request a sample at once.
    Refresh,
    /// Stop the process, as Ctrl-Z does.
    Suspend,
    /// Quit.
    Quit,
}

impl Selection {
    /// Handles a key while `rows` datanodes are shown.
    pub fn handle_key(&mut self, key: KeyEvent, rows: usize) -> Action {
        let last = rows.saturating_sub(1);
        if key.modifiers.contains(KeyModifiers::CONTROL) {
            return match key.code {
                KeyCode::Char('c') => Action::Quit,
                KeyCode::Char('z') => Action::Suspend,
                _ => Action::Draw,
            };
        }
        match key.code {
            KeyCode::Char('q') | KeyCode::F(10) => return Action::Quit,
            KeyCode::Esc if self.help => self.help = false,
            KeyCode::Esc => return Action::Quit,
            KeyCode::Char('h' | '?') | KeyCode::F(1) => self.help = !self.help,
            KeyCode::Char(' ') | KeyCode::F(5) => return Action::Refresh,
            KeyCode::Char('c') => self.clients = !self.clients,
            KeyCode::Char('p') => self.paused = !self.paused,
            KeyCode::Down | KeyCode::Char('j') => self.row = (self.row + 1).min(last),
            KeyCode::Up | KeyCode::Char('k') => self.row = self.row.saturating_sub(1),
            KeyCode::PageDown => self.row = (self.row + PAGE).min(last),
            KeyCode::PageUp => self.row = self.row.saturating_sub(PAGE),
            KeyCode::Home | KeyCode::Char('g') => self.row = 0,
            KeyCode::End | KeyCode::Char('G') => self.row = last,
            KeyCode::Char('n') => self.sort(Order::Node),
            KeyCode::Char('s') => self.sort(Order::State),
            KeyCode::Char('u') => self.sort(Order::Used),
            KeyCode::Char('r') => self.sort(Order::Read),
            KeyCode::Char('w') => self.sort(Order::Written),
            KeyCode::Char('t') => self.sort(Order::Heard),
            KeyCode::Char('>' | '.') | KeyCode::Right => self.shift(1),
            KeyCode::Char('<' | ',') | KeyCode::Left => self.shift(Order::ALL.len() - 1),
            KeyCode::Char('I') => self.reversed = !self.reversed,
            _ => {}
        }
        Action::Draw
    }

    /// Sorts by a column, or reverses the order if it is the current one.
    fn sort(&mut self, order: Order) {
        self.reversed = self.order == order && !self.reversed;
        self.order = order;
    }

    fn shift(&mut self, by: usize) {
        let at = Order::ALL.iter().position(|order| *order == self.order).unwrap_or(0);
        self.order = Order::ALL[(at + by) % Order::ALL.len()];
        self.reversed = false;
    }

    /// Returns the datanodes of a sample in the selected order.
    pub fn sorted<'a>(&self, sample: &'a Sample) -> Vec<&'a DatanodeInfo> {
        let mut nodes: Vec<&DatanodeInfo> = sample.status.datanodes.iter().collect();
        nodes.shared_sort_by(|a, b| self.order.compare(sample, a, b));
        if self.reversed {
            nodes.reverse();
        }
        nodes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(code: KeyCode) -> KeyEvent {
        KeyEvent::new(code, KeyModifiers::NONE)
    }

    fn sample() -> Sample {
        let node = |node, used, last_heard_ms| DatanodeInfo {
            node,
            used,
            available: 100 - used,
            last_heard_ms,
            ..DatanodeInfo::default()
        };
        let mut sample = Sample::default();
        sample.status.datanodes = vec![node(2, 10, 5), node(1, 30, 9), node(3, 20, 9)];
        sample
    }

    #[test]
    fn keys_sort_and_turn_round() {
        let sample = sample();
        let mut choice = Selection::default();
        let order =
            |choice: &Selection| choice.sorted(&sample).iter().map(|node| node.node).collect::<Vec<_>>();
        assert_eq!(order(&choice), [1, 2, 3]);
        choice.handle_key(key(KeyCode::Char('u')), 3);
        assert_eq!(order(&choice), [1, 3, 2]);
        choice.handle_key(key(KeyCode::Char('u')), 3);
        assert_eq!(order(&choice), [2, 3, 1]);
        choice.handle_key(key(KeyCode::Char('t')), 3);
        assert_eq!(order(&choice), [1, 3, 2]);
        choice.handle_key(key(KeyCode::Right), 3);
        assert_eq!(choice.order, Order::Node);
        choice.handle_key(key(KeyCode::Left), 3);
        assert_eq!(choice.order, Order::Heard);
    }

    #[test]
    fn the_mark_stays_on_the_rows() {
        let mut choice = Selection::default();
        assert_eq!(choice.handle_key(key(KeyCode::Up), 3), Action::Draw);
        assert_eq!(choice.row, 0);
        choice.handle_key(key(KeyCode::PageDown), 3);
        assert_eq!(choice.row, 2);
        choice.handle_key(key(KeyCode::Down), 0);
        assert_eq!(choice.row, 0);
    }

    #[test]
    fn there_are_ways_out() {
        let mut choice = Selection::default();
        for code in [KeyCode::Char('q'), KeyCode::F(10), KeyCode::Esc] {
            assert_eq!(choice.handle_key(key(code), 1), Action::Quit);
        }
        let control = KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL);
        assert_eq!(choice.handle_key(control, 1), Action::Quit);
        choice.handle_key(key(KeyCode::F(1)), 1);
        assert!(choice.help);
        assert_eq!(choice.handle_key(key(KeyCode::Esc), 1), Action::Draw);
        assert!(!choice.help);
    }
}
