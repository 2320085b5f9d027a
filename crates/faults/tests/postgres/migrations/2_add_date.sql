alter table notes add created timestamptz default current_timestamp;
