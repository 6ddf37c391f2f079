//! Combines flags, `CAIRN_*` variables and the configuration file, in that order of precedence, for every subcommand.
//!
//! The command line is parsed twice. The first pass finds the subcommand, the flags that are present and the configuration file.
//! Each remaining option then takes its value from its variable or its key, validated by the option's own parser so that an error
//! names that source. The value becomes the option's default for the second pass, which produces the result.

mod databases;
mod issuers;
pub(crate) mod read;
mod setting;
mod target;
pub(crate) mod values;
mod variables;
mod zones;

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use cairn_config::command::Target;
use clap::builder::{PathBufValueParser, TypedValueParser as _};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, CommandFactory, FromArgMatches, ValueEnum};

pub use self::databases::DatabaseSettings;
use self::read::FileSettings;
use self::setting::Setting;
pub use self::setting::Sources;
use self::variables::Variables;
pub use self::zones::{ClusterSettings, TlsFiles, ZoneSettings};
use crate::cli::{Cli, Command, DoctorOptions, ServeOptions};

use crate::grammar::{self, help, tips};
use crate::logging::LogFormat;
use crate::operator::OperatorOptions;
use crate::operator::cosi::CosiOptions;

/// Size limit of the configuration file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The options of this process.
pub struct Invocation {
    /// The parsed command, a usage error, or the text of `--help` or `--version`.
    pub cli: Result<Cli, clap::Error>,
    /// The log format, as far as it can be determined even if `cli` is an error.
    pub log_format: LogFormat,
    /// Messages about ambiguous units and ignored settings.
    pub warnings: Vec<String>,
    /// The store and the tenant that the command selects.
    pub target: Target,
}

impl Invocation {
    /// Reads the process's arguments and environment, and the configuration file that they name.
    pub fn of_process() -> Self {
        let arguments: Vec<_> = std::env::args_os().collect();
        Self::new(&arguments, &Variables::new(std::env::vars_os().chain(crate::container::store_variables(&arguments))))
    }

    fn new(arguments: &[OsString], variables: &Variables) -> Self {
        let mut resolver = Resolver::new(arguments, variables);
        let cli = resolver.parse(None).map_err(|error| crate::minio::explain(error, arguments));
        let log_format = resolver.log_format();
        Self { cli, log_format, warnings: resolver.warnings, target: resolver.target }
    }
}

/// Parses a command line without variables.
#[cfg(test)]
pub fn parse(arguments: &[OsString]) -> Result<Cli, clap::Error> {
    Resolver::new(arguments, &Variables::default()).parse(Some(FileSettings::default()))
}

/// Returns the options of a gateway that is configured by `file` alone, without flags or variables.
pub fn of_file(file: &Path) -> Result<ServeOptions, String> {
    let mut flag = OsString::from("--config=");
    flag.push(file);
    let cli = Invocation::new(&["cairn".into(), "serve".into(), flag], &Variables::default()).cli;
    match cli.map_err(|error| message(&error))?.command {
        Command::Serve(options) if options.sources.is_set("data") || options.postgresql.connection.is_some() => Ok(options),
        _ => Err(format!("{} does not say where the store is: add data = \"/a/directory\"", file.display())),
    }
}

/// Checks a file's settings against each other, as a gateway does before it opens any other file.
pub(crate) fn check(file: FileSettings) -> Result<(), String> {
    let arguments = ["cairn".into(), "serve".into()];
    let variables = Variables::default();
    Resolver::new(&arguments, &variables).parse(Some(file)).map(drop).map_err(|error| message(&error))
}

/// Reads a file and [checks](check) it.
pub(crate) fn check_file(file: &Path) -> Result<(), String> {
    let text = cairn_config::file::read_text(file, FILE_BYTES_MAX).map_err(|error| error.to_string())?;
    check(settings_in(file, &text)?).map_err(|error| format!("{}: {error}", file.display()))
}

fn settings_in(file: &Path, text: &str) -> Result<FileSettings, String> {
    let absolute = std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
    read::settings(text, absolute.parent().unwrap_or(Path::new("/"))).map_err(|error| error.located(file, text))
}

/// The text of a usage error without clap's prefix.
pub fn message(error: &clap::Error) -> String {
    error.to_string().trim().trim_start_matches("error: ").to_owned()
}

fn usage_error(message: impl std::fmt::Display) -> clap::Error {
    clap::Error::raw(ErrorKind::ValueValidation, format!("{message}\n"))
}

/// Applies `change` to a command and to all commands below it.
fn map_commands(command: clap::Command, change: &impl Fn(clap::Command) -> clap::Command) -> clap::Command {
    change(command).mut_subcommands(|subcommand| map_commands(subcommand, change))
}

/// Completes the declared commands: gives all path options the same parser.
fn declared(root: clap::Command) -> clap::Command {
    map_commands(root, &|command| {
        let path = PathBufValueParser::new().try_map(|path| cairn_config::value::path(&path, Path::new("")));
        let checked = |arg: Arg| if is_path(&arg) { arg.value_parser(path.clone()) } else { arg };
        command.mut_args(checked)
    })
}

fn is_path(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == std::any::TypeId::of::<PathBuf>()
}

struct Resolver<'a> {
    arguments: &'a [OsString],
    variables: &'a Variables,
    /// `log.format` of the configuration file, which is known even if the file has an error elsewhere.
    file_log_format: Option<String>,
    sources: Sources,
    target: Target,
    warnings: Vec<String>,
}

impl<'a> Resolver<'a> {
    fn new(arguments: &'a [OsString], variables: &'a Variables) -> Self {
        Self {
            arguments,
            variables,
            file_log_format: None,
            sources: Sources::default(),
            target: Target::default(),
            warnings: Vec::new(),
        }
    }

    /// Runs both passes. If `file` is `None`, reads the configuration file that the arguments or the variables name.
    fn parse(&mut self, file: Option<FileSettings>) -> Result<Cli, clap::Error> {
        let root = Cli::command();
        let unknown = self.variables.check(&root, self.arguments.get(1));
        let declared = declared(grammar::for_arguments(root, self.arguments));
        // clap must not read variables itself: it takes an empty one for a value, and its errors name the flag.
        let flags_only = map_commands(declared.clone(), &|command| command.mut_args(|arg| arg.env(None)));
        // The first pass ignores usage errors, so it fails only for `--help` and `--version`.
        let Ok(first) = flags_only.clone().ignore_errors(true).try_get_matches_from(self.arguments) else {
            return self.help(declared);
        };
        unknown.map_err(usage_error)?;
        let file = match file {
            Some(file) => file,
            None => self.file(&first).map_err(usage_error)?,
        };
        let command = self.resolve(&declared, flags_only, &first, &file.options).map_err(usage_error)?;
        let matches =
            command.try_get_matches_from(self.arguments).map_err(|error| tips::improve(error, &declared, self.arguments))?;
        let mut cli = Cli::from_arg_matches(&matches)?;
        self.target = target::of(&declared, &matches, &self.sources);
        match &mut cli.command {
            Command::Serve(options) | Command::Doctor(DoctorOptions { serve: options, .. }) => {
                if !file.zones.is_empty() && !options.zones.is_empty() {
                    return Err(usage_error("zones are set both in the configuration file and with --zone; use only one"));
                }
                self.warn_of_ignored_data(&options.data, &file.options);
                options.file_zones = file.zones;
                options.file_databases = file.databases;
                options.oidc.file_issuers = file.issuers;
                options.sources = self.sources.clone();
                options.check().map_err(usage_error)?;
            }
            Command::Admin(options) => {
                options.file_zones = file.zones;
                options.invalid_value = grammar::invalid_value(&declared, &matches);
            }
            Command::Backup(options) => options.file_zones = file.zones,
            Command::Operator(OperatorOptions { store, .. }) | Command::Cosi(CosiOptions { store, .. }) => {
                self.sources.require(&[("client_cert", "client_key"), ("client_key", "client_cert")]).map_err(usage_error)?;
                store.sources = self.sources.clone();
            }
            Command::Status { .. }
            | Command::Check(_)
            | Command::MasterKey(_)
            | Command::Cluster(_)
            | Command::PromotionGate(_)
            | Command::Crd(_)
            | Command::ChartCheck(_)
            | Command::ChartSecrets(_)
            | Command::Completion(_)
            | Command::Man(_) => {}
        }
        Ok(cli)
    }

    /// Warns if the container image's data directory overrides `data` in the file. The image's default command has `--data`,
    /// so the store could end up outside the volume that was mounted for it.
    fn warn_of_ignored_data(&mut self, data: &Path, file: &BTreeMap<String, Setting>) {
        let Some(setting) = file.get("data") else { return };
        let ignored = Path::new(&setting.value);
        if data == Path::new(crate::container::DATA_PATH) && ignored != data {
            let data = data.display();
            self.warnings.push(format!("the data directory is {data}, and not {} of the configuration file", ignored.display()));
        }
    }

    /// Renders `--help` or `--version`, which clap returns as errors. `-h` omits the variables to fit each option on one line.
    fn help(&self, declared: clap::Command) -> Result<Cli, clap::Error> {
        let is_short = self.arguments.iter().any(|argument| argument == "-h");
        let hide = |arg: Arg| if arg.get_env().is_some() { arg.hide_env(is_short).hide_env_values(true) } else { arg };
        let command = help::decorate(map_commands(declared, &|command| command.mut_args(hide)), self.arguments);
        Cli::from_arg_matches(&command.try_get_matches_from(self.arguments)?)
    }

    /// Loads the configuration file, if the subcommand takes one and one is named.
    fn file(&mut self, first: &ArgMatches) -> Result<FileSettings, String> {
        let Some((subcommand @ ("serve" | "doctor" | "status" | "admin" | "backup" | "master-key-file"), matches)) =
            first.subcommand()
        else {
            return Ok(FileSettings::default());
        };
        if let Some(file) = matches.get_one::<PathBuf>("config") {
            return self.load(file, "--config");
        }
        let Some(file) = self.variables.get("CAIRN_CONFIG") else { return Ok(FileSettings::default()) };
        let is_given = |id, variable| is_flag(matches, id) || self.variables.get(variable).is_some();
        // An admin command that names its gateway works without the file, which its user may be unable to read.
        let is_optional = matches!(subcommand, "admin" | "status")
            && (is_given("data", "CAIRN_DATA") || is_given("admin_endpoint", "CAIRN_ADMIN_ENDPOINT"));
        let loaded = self.load(Path::new(file), "CAIRN_CONFIG");
        if is_optional && loaded.is_err() {
            return Ok(FileSettings::default());
        }
        loaded
    }

    fn load(&mut self, file: &Path, source: &str) -> Result<FileSettings, String> {
        let text = cairn_config::file::read_text(file, FILE_BYTES_MAX).map_err(|error| format!("{source}: {error}"))?;
        self.file_log_format = read::log_format(&text);
        settings_in(file, &text)
    }

    /// Sets the defaults of `command`, and of the subcommands that were invoked. An option whose flag is absent gets the value of
    /// its variable or of its key in the file as its default.
    fn resolve(
        &mut self,
        declared: &clap::Command,
        mut command: clap::Command,
        matches: &ArgMatches,
        file: &BTreeMap<String, Setting>,
    ) -> Result<clap::Command, String> {
        for arg in declared.get_arguments().filter(|arg| arg.get_env().is_some()) {
            let id = arg.get_id().as_str();
            let flag = format!("--{}", arg.get_long().unwrap_or_default());
            if is_flag(matches, id) {
                let values: Vec<_> = matches.get_raw(id).into_iter().flatten().collect();
                for value in &values {
                    self.warn_of_unit(arg, &flag, &value.to_string_lossy());
                }
                self.sources.record(id, flag, values.iter().any(|value| !value.is_empty()));
            } else if let Some(Setting { name, value }) = self.variable(arg)?.or_else(|| file.get(id).cloned()) {
                self.warn_of_unit(arg, &name, &std::ffi::OsStr::new(&value).to_string_lossy());
                self.sources.record(id, name, !value.is_empty());
                command = command.mut_arg(id, |arg| arg.default_value(value).hide_default_value(true).required(false));
            } else {
                self.sources.record(id, flag, false);
            }
        }
        if let Some((name, matches)) = matches.subcommand()
            && let Some(declared) = declared.find_subcommand(name)
            && let Some(subcommand) = command.find_subcommand_mut(name)
        {
            *subcommand = self.resolve(declared, std::mem::take(subcommand), matches, file)?;
        }
        Ok(command)
    }

    fn warn_of_unit(&mut self, arg: &Arg, name: &str, value: &str) {
        // An ambiguous unit is only a warning, because earlier releases accept it and a gateway must still start with it.
        if arg.get_id() == "trash.retention" && cairn_config::value::check_not_ambiguous(value).is_err() {
            self.warnings.push(format!("{name}: {value} is read as minutes. Write mo for months, or min for minutes."));
        }
        let is_number = arg.get_value_parser().type_id() == std::any::TypeId::of::<u64>();
        if is_number && cairn_config::value::check_not_bits(value).is_err() {
            self.warnings.push(format!("{name}: {value} is read as bytes. If you mean bits, divide it by 8. Write B for bytes."));
        }
    }

    /// Returns the value of the option's variable, if that is set.
    fn variable(&self, arg: &Arg) -> Result<Option<Setting>, String> {
        let name = arg.get_env().and_then(OsStr::to_str).unwrap_or_default();
        self.variables.get(name).map(|value| Setting::new(arg, name.to_owned(), value)).transpose()
    }

    /// Finds the log format without clap, so that a usage error can be reported in that format too.
    fn log_format(&self) -> LogFormat {
        if !self.arguments.get(1).is_some_and(|subcommand| ["serve", "operator", "cosi"].iter().any(|name| subcommand == name)) {
            return LogFormat::Text;
        }
        let words: Vec<_> = self.arguments.iter().filter_map(|argument| argument.to_str()).collect();
        let joined = words.iter().find_map(|word| word.strip_prefix("--log-format="));
        let flag = joined.or_else(|| words.windows(2).find(|pair| pair[0] == "--log-format").map(|pair| pair[1]));
        let variable = || self.variables.get("CAIRN_LOG_FORMAT").map(OsString::as_os_str).and_then(OsStr::to_str);
        let text = flag.or_else(variable).or(self.file_log_format.as_deref());
        text.and_then(|text| LogFormat::from_str(text.trim(), true).ok()).unwrap_or(LogFormat::Text)
    }
}

fn is_flag(matches: &ArgMatches, id: &str) -> bool {
    matches.value_source(id) == Some(ValueSource::CommandLine)
}

#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;
