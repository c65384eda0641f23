//! Fits the text of `stonelogd status` to a terminal. All is pure.
//!
//! Invariant: the full text has each item on its own lines, whatever their length. Scripts read it.

const COLUMNS: usize = 100;
/// A brief text has a whole list up to this length, and otherwise half as many items.
const FEW: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Length {
    Brief,
    Full,
}

impl Length {
    /// One line. A brief text breaks it between words.
    pub fn line(self, indent: usize, text: &str) -> String {
        let (mut out, mut column) = (" ".repeat(indent), indent);
        for (place, word) in text.split(' ').enumerate() {
            let width = word.chars().count();
            if place > 0 && self == Length::Brief && column + 1 + width > COLUMNS {
                column = indent + 4;
                out += &format!("\n{:column$}", "");
            } else if place > 0 {
                out.push(' ');
                column += 1;
            }
            out += word;
            column += width;
        }
        out + "\n"
    }

    pub fn cuts(self, items: usize) -> bool {
        self == Length::Brief && items > FEW
    }

    /// Joins the lines of some items. A brief text has only the first items of a long list.
    pub fn list(self, indent: usize, items: Vec<String>) -> String {
        if !self.cuts(items.len()) {
            return items.concat();
        }
        let more = format!("and {} more. `stonelogd status --all` lists them", items.len() - FEW / 2);
        items.into_iter().take(FEW / 2).chain([self.line(indent, &more)]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_brief_text_is_wrapped_and_cut() {
        let words = ["word"; 40].join(" ");
        let widths = |text: String| text.lines().map(str::len).collect::<Vec<_>>();
        assert_eq!(widths(Length::Full.line(2, &words)), [201]);
        assert_eq!(widths(Length::Brief.line(2, &words)), [96, 100, 15]);
        let lines = |length: Length, count| length.list(2, vec!["a\n".into(); count]).lines().count();
        assert_eq!(
            [lines(Length::Brief, 10), lines(Length::Brief, 3000), lines(Length::Full, 11)],
            [10, 6, 11]
        );
    }
}
