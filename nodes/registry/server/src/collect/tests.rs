mod offline;
mod online;
mod requests;
