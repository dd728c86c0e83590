//! Only valid credentials can sign, and each has exactly the policies that it was given. The tests
//! cover each change and error, random changes against a model, and the round trips and corruption
//! of stored bytes, tokens and archives.

mod change_log;
mod changes;
mod exchange;
mod external;
mod model;
mod screening;
mod sessions;
mod stored;
mod support;
