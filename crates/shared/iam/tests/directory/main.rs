//! Goal: whoever may sign has the policies that he was given, and nobody else signs. Method: each change and each refusal
//! once; random changes beside a model of loops; stored bytes, tokens and archives written, changed and read again.

mod changes;
mod exchange;
mod external;
mod model;
mod screening;
mod sessions;
mod sign_in_log;
mod stored;
mod support;
