pub(crate) mod sources;
