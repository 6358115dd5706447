//! Orders the functions of the program.

fn main() {
    link_order::apply();
}
