//! The macros that expand the table in `operations.rs`. They use that module's imports.
//!
//! The methods are not generic, so only this crate compiles them.

/// Declares an enum of requests and the enum of their results. A variant holds a single argument directly, and any other number
/// of arguments as a tuple.
macro_rules! declare_enums {
    (
        $(#[$request_doc:meta])* $request:ident, $(#[$result_doc:meta])* $result:ident;
        $($(#[$doc:meta])* $variant:ident($($input:ty),*) -> $output:ty;)*
    ) => {
        $(#[$request_doc])*
        #[derive(Debug, Clone)]
        #[allow(unused_parens, reason = "the arguments form a tuple of any length")]
        #[allow(clippy::large_enum_variant, reason = "created once per request and never stored")]
        pub enum $request {
            $($(#[$doc])* $variant(($($input),*)),)*
        }

        $(#[$result_doc])*
        #[derive(Debug, Clone)]
        #[allow(missing_docs, reason = "each is named after its request")]
        #[allow(clippy::large_enum_variant, reason = "created once per request and never stored")]
        pub enum $result {
            $($variant($output),)*
        }
    };
}

/// The body of a typed method: takes the result out of its variant.
macro_rules! typed_response {
    ($method:ident, $response:expr, $result:ident::$variant:ident) => {{
        let response = $response;
        Box::pin(async move {
            match response.await? {
                $result::$variant(output) => Ok(output),
                _ => Err(wrong_variant(stringify!($method))),
            }
        })
    }};
}

/// Declares `Command`, `Outcome`, their methods, and `run_command`.
macro_rules! declare_commands {
    (
        |$transaction:ident|
        authored { $(
            $(#[$a_doc:meta])* $a_vis:vis $a_method:ident = $a_variant:ident($($a_name:ident: $a_input:ty),*) -> $a_output:ty
            => $a_evaluation:expr;
        )* }
        bookkeeping { $(
            $(#[$b_doc:meta])* $b_vis:vis $b_method:ident = $b_variant:ident($($b_name:ident: $b_input:ty),*) -> $b_output:ty
            => $b_evaluation:expr;
        )* }
        internal { $(
            $(#[$i_doc:meta])* $i_variant:ident($($i_name:ident: $i_input:ty),*) -> $i_output:ty => $i_evaluation:expr;
        )* }
    ) => {
        declare_enums! {
            /// A change to the state.
            Command,
            /// The result of the [`Command`] of the same name.
            Outcome;
            $($(#[$a_doc])* $a_variant($($a_input),*) -> $a_output;)*
            $($(#[$b_doc])* $b_variant($($b_input),*) -> $b_output;)*
            $($(#[$i_doc])* $i_variant($($i_input),*) -> $i_output;)*
        }

        #[allow(unused_parens, clippy::double_parens, reason = "the arguments form a tuple of any length")]
        impl<'a> Commits<'a> {
            $($(#[$a_doc])* $a_vis fn $a_method(self, $($a_name: $a_input),*) -> CatalogFuture<'a, $a_output> {
                typed_response!($a_method, self.submit(Command::$a_variant(($($a_name),*))), Outcome::$a_variant)
            })*
        }

        #[allow(unused_parens, clippy::double_parens, reason = "the arguments form a tuple of any length")]
        impl Catalog {
            $($(#[$b_doc])* $b_vis fn $b_method(&self, $($b_name: $b_input),*) -> CatalogFuture<'_, $b_output> {
                typed_response!($b_method, self.submit(Command::$b_variant(($($b_name),*)), None), Outcome::$b_variant)
            })*
        }

        #[allow(unused_parens, reason = "the arguments form a tuple of any length")]
        pub(super) fn run_command($transaction: &mut Transaction<'_>, command: Command) -> CatalogResult<Outcome> {
            match command {
                $(Command::$a_variant(($($a_name),*)) => $a_evaluation.map(Outcome::$a_variant),)*
                $(Command::$b_variant(($($b_name),*)) => $b_evaluation.map(Outcome::$b_variant),)*
                $(Command::$i_variant(($($i_name),*)) => $i_evaluation.map(Outcome::$i_variant),)*
            }
        }
    };
}

/// Declares `Query`, `QueryResult`, their methods, and `run_query`.
macro_rules! declare_queries {
    (
        |$reader:ident, $limits:ident, $now:ident|
        methods { $(
            $(#[$doc:meta])* $vis:vis $method:ident = $variant:ident($($name:ident: $input:ty),*) -> $output:ty
            [class: $class:expr, is_point_read: $is_point_read:expr] => $evaluation:expr;
        )* }
        internal { $(
            $(#[$i_doc:meta])* $i_variant:ident() -> $i_output:ty
            [class: $i_class:expr, is_point_read: $i_is_point_read:expr] => $i_evaluation:expr;
        )* }
    ) => {
        declare_enums! {
            /// A read of the state.
            Query,
            /// The result of the [`Query`] of the same name.
            QueryResult;
            $($(#[$doc])* $variant($($input),*) -> $output;)*
            $($(#[$i_doc])* $i_variant() -> $i_output;)*
        }

        #[allow(unused_parens, clippy::double_parens, reason = "the arguments form a tuple of any length")]
        impl Catalog {
            $($(#[$doc])* $vis fn $method(&self, $($name: $input),*) -> CatalogFuture<'_, $output> {
                typed_response!($method, self.query(Query::$variant(($($name),*))), QueryResult::$variant)
            })*
        }

        #[allow(unused_parens, unused_variables, clippy::match_same_arms, reason = "each row has an arm with all its arguments")]
        impl Query {
            pub(crate) fn class(&self) -> QueryClass {
                match self {
                    $(Self::$variant(($($name),*)) => $class,)*
                    $(Self::$i_variant(()) => $i_class,)*
                }
            }

            /// Whether the query reads only a few rows by key.
            pub(crate) fn is_point_read(&self) -> bool {
                match self {
                    $(Self::$variant(($($name),*)) => $is_point_read,)*
                    $(Self::$i_variant(()) => $i_is_point_read,)*
                }
            }
        }

        /// Evaluates a query. Due times are compared with `now`, or with the time of the last commit if that is later.
        #[allow(unused_parens, reason = "the arguments form a tuple of any length")]
        pub fn run_query(
            $reader: &dyn StateReader,
            $limits: &Limits,
            $now: CatalogTime,
            query: Query,
        ) -> CatalogResult<QueryResult> {
            match query {
                $(Query::$variant(($($name),*)) => $evaluation.map(QueryResult::$variant),)*
                $(Query::$i_variant(()) => $i_evaluation.map(QueryResult::$i_variant),)*
            }
        }
    };
}

pub(super) use {declare_commands, declare_enums, declare_queries, typed_response};
