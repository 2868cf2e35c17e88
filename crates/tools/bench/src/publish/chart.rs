//! Draws a table as SVG: a panel for each row, with its own scale, and a bar for each column.

use std::fmt::Write as _;

use super::table::{Cells, Table};

/// Distances in pixels.
const MARGIN: usize = 16;
const LINE: usize = 20;
const WIDTH: usize = 640;
const LABEL_WIDTH: usize = 190;
const BAR_WIDTH_MAX: f64 = 300.0;

pub(super) fn draw(table: &Table, cells: &Cells) -> Result<String, std::fmt::Error> {
    let panel_height = (table.columns.len() + 2) * LINE;
    let height = MARGIN + table.rows.len() * panel_height;
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{WIDTH}' height='{height}' font-family='sans-serif' font-size='13'>\n\
         <rect width='100%' height='100%' fill='white'/>\n"
    );
    for (index, ((title, _), row)) in table.rows.iter().zip(cells).enumerate() {
        let top = MARGIN + index * panel_height + LINE / 2;
        writeln!(svg, "<g transform='translate({MARGIN} {top})'>\n<text font-weight='bold'>{title}</text>")?;
        let largest = row.iter().flatten().map(|cell| cell.median).fold(f64::MIN_POSITIVE, f64::max);
        for (index, ((label, _), cell)) in table.columns.iter().zip(row).enumerate() {
            let Some(cell) = cell else { continue };
            let baseline = (index + 1) * LINE;
            let width = (cell.median / largest * BAR_WIDTH_MAX).round() as usize;
            let colour = if label.starts_with("Kafka") { "#eeae7c" } else { "#0b5cad" };
            writeln!(
                svg,
                "<text y='{baseline}'>{label}</text>\
                 <rect x='{LABEL_WIDTH}' y='{}' width='{width}' height='16' fill='{colour}'/>\
                 <text x='{}' y='{baseline}'>{cell}</text>",
                baseline - 13,
                LABEL_WIDTH + width + 6
            )?;
        }
        svg += "</g>\n";
    }
    Ok(svg + "</svg>\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::publish::samples::tests::samples;
    use crate::publish::table::tests::{ENTRIES, TABLE};

    #[test]
    fn a_bar_is_a_median_on_the_scale_of_its_panel() {
        let svg = draw(&TABLE, &TABLE.cells(&samples(&ENTRIES)).unwrap()).unwrap();
        let counts = ["width='300'", "width='150'", ">400 (300–900)<"].map(|text| svg.matches(text).count());
        assert_eq!(counts, [2, 1, 1], "{svg}");
    }
}
