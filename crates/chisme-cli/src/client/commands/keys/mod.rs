mod roster;
pub(super) mod rotate;
pub(crate) mod steps;
