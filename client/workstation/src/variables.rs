//! The environment variables with which someone else could take over a command.

/// Whether a variable is known to select the server, proxy, CAs or code of programs, which may hold
/// the user's token.
pub fn can_divert_token(name: &str) -> bool {
    let of_platform = conclave_platform::session::SYSTEM_VARIABLES.iter().copied();
    is_among(DIVERTING.split(' ').chain(of_platform), name)
}

/// Like [`can_divert_token`], but also for the variables with which shells, interpreters and
/// developer tools load code. Scripts may rely on setting those, so only `safeguards` refuses them.
pub fn can_run_code(name: &str) -> bool {
    can_divert_token(name) || is_among(RUNNING_CODE.split(' '), name)
}

fn is_among<'a>(mut patterns: impl Iterator<Item = &'a str>, name: &str) -> bool {
    let name = name.to_ascii_uppercase();
    patterns.any(|it| it.strip_suffix('*').map_or(it == name, |it| name.starts_with(it)))
}

/// A final `*` matches any rest.
const DIVERTING: &str = "CONCLAVE_* BAO_* VAULT_* TERRAFORM_VAULT_* \
    HTTP_PROXY HTTPS_PROXY ALL_PROXY GRPC_PROXY HOSTALIASES \
    SSL_CERT_* SSLKEYLOGFILE OPENSSL_CONF CURL_CA_BUNDLE REQUESTS_CA_BUNDLE NODE_EXTRA_CA_CERTS \
    NODE_TLS_REJECT_UNAUTHORIZED \
    PATH HOME XDG_* \
    LD_PRELOAD LD_AUDIT LD_LIBRARY_PATH DYLD_* \
    GCONV_PATH SHELL SHELLOPTS BASH_ENV PROMPT_COMMAND PS4 ZDOTDIR \
    NODE_OPTIONS NODE_PATH PYTHONPATH PYTHONHOME PYTHONSTARTUP PERL5OPT PERL5LIB RUBYOPT RUBYLIB \
    JAVA_TOOL_OPTIONS JDK_JAVA_OPTIONS _JAVA_OPTIONS DOTNET_STARTUP_HOOKS \
    NPM_CONFIG_* CURL_HOME GIT_CONFIG* GIT_SSH GIT_SSH_COMMAND GIT_ASKPASS TF_CLI_CONFIG_FILE";

/// `ENV` is absent, because only interactive shells read it and many applications have a setting
/// of that name.
const RUNNING_CODE: &str = "BASH_FUNC_* BASHOPTS PS0 PS1 PS2 FPATH \
    EDITOR VISUAL PAGER MANPAGER BROWSER LESSOPEN LESSCLOSE SSH_ASKPASS SUDO_ASKPASS \
    RSYNC_RSH TAR_OPTIONS WGETRC GLIBC_TUNABLES OPENSSL_ENGINES OPENSSL_MODULES \
    GIT_EXTERNAL_DIFF GIT_PAGER GIT_EDITOR GIT_SEQUENCE_EDITOR GIT_EXEC_PATH GIT_PROXY_COMMAND \
    GIT_TEMPLATE_DIR GIT_DIR GIT_COMMON_DIR GIT_ALLOW_PROTOCOL GIT_SSL_* \
    MAKE MAKEFILES MAKEFLAGS GNUMAKEFLAGS MFLAGS CMAKE_TOOLCHAIN_FILE \
    CC CXX CPP LD AR CFLAGS CXXFLAGS CPPFLAGS LDFLAGS \
    RUSTC RUSTC_WRAPPER RUSTC_WORKSPACE_WRAPPER RUSTDOC RUSTFLAGS RUSTDOCFLAGS RUSTUP_* \
    CARGO_HOME CARGO_ALIAS_* CARGO_BUILD_* CARGO_TARGET_* CARGO_ENCODED_RUSTFLAGS \
    GOENV GOFLAGS GOPROXY GOROOT GOTOOLCHAIN \
    PYTHONUSERBASE PYTHONBREAKPOINT PYTHONWARNINGS PYTHONPYCACHEPREFIX PYTHONPLATLIBDIR \
    PYTHONEXECUTABLE PYTEST_ADDOPTS PYTEST_PLUGINS \
    PIP_CONFIG_FILE PIP_INDEX_URL PIP_EXTRA_INDEX_URL PIP_FIND_LINKS PIP_REQUIREMENT PIP_PYTHON \
    UV_CONFIG_FILE UV_INDEX UV_INDEX_URL UV_DEFAULT_INDEX UV_EXTRA_INDEX_URL UV_FIND_LINKS \
    UV_PYTHON* \
    NODE_REPL_EXTERNAL_MODULE BUN_OPTIONS YARN_YARN_PATH YARN_RC_FILENAME YARN_PLUGINS \
    PERLLIB PERL5DB GEM_HOME GEM_PATH RUBYGEMS_GEMDEPS BUNDLE_GEMFILE PHPRC PHP_INI_SCAN_DIR \
    LUA_INIT* LUA_PATH* LUA_CPATH* R_PROFILE* ERL_FLAGS ERL_AFLAGS ELIXIR_ERL_OPTIONS \
    CLASSPATH JAVA_HOME JAVA_OPTS MAVEN_OPTS GRADLE_OPTS GRADLE_USER_HOME \
    CORECLR_* COR_PROFILER* DOTNET_ROOT* DOTNET_ADDITIONAL_DEPS \
    KUBECONFIG AWS_CONFIG_FILE DOCKER_CONFIG TF_CLI_ARGS* ANSIBLE_CONFIG";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_settings_and_credentials_are_not_taken_for_code() {
        for name in ["PYTHONUSERBASE", "git_external_diff", "MAKEFILES", "CARGO_BUILD_RUSTC"] {
            assert!(can_run_code(name) && !can_divert_token(name), "{name}");
        }
        assert!(can_run_code("LD_PRELOAD"));
        for name in ["", "ENV", "GIT_TOKEN", "CARGO_REGISTRY_TOKEN", "UV_THREADPOOL_SIZE", "LDAP"] {
            assert!(!can_run_code(name), "{name}");
        }
    }
}
