-- Makes the functions for the current time read the file `clocks`, which no transaction hides. It
-- has Unix milliseconds: the current time, and the start of each server process's transaction.
alter function pg_catalog.now rename to real_now;
alter function pg_catalog.transaction_timestamp rename to real_transaction_timestamp;
alter function pg_catalog.statement_timestamp rename to real_statement_timestamp;
alter function pg_catalog.clock_timestamp rename to real_clock_timestamp;

create function pg_catalog.chisme_clock(key text) returns text security definer language sql as $$
    select coalesce(clocks ->> key, clocks ->> 'now')
    from cast(pg_read_file('../clocks') as json) as clocks $$;

-- A local setting keeps the value for the rest of the transaction.
create function pg_catalog.now() returns timestamptz stable language sql as $$
    select to_timestamp(coalesce(
        nullif(current_setting('chisme.now', true), ''),
        set_config('chisme.now', chisme_clock(pg_backend_pid()::text), true)
    )::float8 / 1000) $$;
create function pg_catalog.transaction_timestamp() returns timestamptz stable return now();
create function pg_catalog.current_timestamp() returns timestamptz stable return now();
create function pg_catalog.localtimestamp() returns timestamptz stable return now();
create function pg_catalog.current_date() returns timestamptz stable return now();

create function pg_catalog.clock_timestamp() returns timestamptz
    return to_timestamp(chisme_clock('now')::float8 / 1000);
create function pg_catalog.statement_timestamp() returns timestamptz stable
    return clock_timestamp();
