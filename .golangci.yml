# golangci-lint v2; run by `make lint`. The rules that differ between packages (imports, the clock,
# map order) are in internal/test/arch.
version: "2"

linters:
  default: none
  enable:
    - asciicheck
    - bidichk
    - bodyclose
    - containedctx
    - copyloopvar
    - depguard
    - durationcheck
    - errcheck
    - errchkjson
    - errname
    - errorlint
    - exhaustive
    - forbidigo
    - gocheckcompilerdirectives
    - gochecksumtype
    - gomoddirectives
    - govet
    - ineffassign
    - interfacebloat
    - intrange
    - lll
    - makezero
    - mirror
    - misspell
    - nakedret
    - nilerr
    - noctx
    - nolintlint
    - predeclared
    - reassign
    - rowserrcheck
    - sqlclosecheck
    - staticcheck
    - unconvert
    - unused
    - usestdlibvars
    - wastedassign

  settings:
    depguard:
      rules:
        everywhere:
          list-mode: lax
          files:
            - $all
          deny:
            - pkg: io/ioutil
              desc: os and io have it
            - pkg: math/rand$
              desc: use math/rand/v2, or crypto/rand for what must not be guessed
            - pkg: github.com/pkg/errors
              desc: use errors and fmt.Errorf with %w
            - pkg: log$
              desc: use log/slog
    exhaustive:
      default-signifies-exhaustive: true
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^fmt\.Print(f|ln)?$
          msg: write to the given io.Writer, or log with slog
        - pattern: ^os\.Exit$
          msg: return an error; main alone exits
    govet:
      enable:
        - nilness
        - unusedwrite
    interfacebloat:
      max: 10
    lll:
      line-length: 140
    nolintlint:
      require-explanation: true
      require-specific: true
    staticcheck:
      checks:
        - all
        - -ST1000 # internal/test/arch asks for package comments
        - -ST1003 # generated names
        - -ST1020 # comments say why; they need not begin with the name
        - -ST1021
        - -ST1022
        - -QF* # suggestions that do not always read better

  exclusions:
    generated: lax
    presets:
      - std-error-handling
    rules:
      - path: _test\.go$
        linters: [forbidigo, noctx, exhaustive, interfacebloat, lll, usestdlibvars]
      # A struct tag cannot span lines, and the flags keep their help there.
      - linters: [lll]
        source: '`.*\bhelp:".*`$'
      # These modules use the checkout that they are in.
      - path: ^(deploy|examples/gorm)/go\.mod$
        linters: [gomoddirectives]
        text: local replacement
      # Open lists: who switches over them picks.
      - linters: [exhaustive]
        text: (jsontext|reason)\.
      # A command's main exits; a node whose disk fails must not live on.
      - path: ^(cmd/assent|deploy/release|examples|scripts/.*|internal/node/replog)/
        linters: [forbidigo]
        text: main alone exits
      # Test beds end with their process, not with a context.
      - path: ^internal/(bench|demo|testbed|test/support|test/transitions)/
        linters: [noctx]

issues:
  max-issues-per-linter: 0
  max-same-issues: 0

formatters:
  enable:
    - gofumpt
  settings:
    gofumpt:
      module-path: github.com/assent-tx/assent
  exclusions:
    generated: lax
