# golangci-lint v2; run by `make lint`. What needs more than a linter knows (map
# order, the table of packages) is in internal/test/arch.
version: "2"

run:
  timeout: 15m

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
        pure:
          list-mode: strict
          files:
            - "**/internal/txnid/*.go"
            - "**/internal/reason/*.go"
            - "**/internal/lock/*.go"
            - "**/internal/txn/*.go"
            - "**/internal/shard/*.go"
            - "**/internal/outcome/*.go"
            - "!$test"
          allow:
            - bytes
            - cmp
            - container/heap
            - container/list
            - crypto/sha256
            - encoding/binary
            - encoding/hex
            - errors
            - fmt
            - hash
            - iter
            - maps
            - math$
            - math/bits
            - slices
            - sort
            - strconv
            - strings
            - unicode
            - golang.org/x/text/unicode/norm
            - github.com/assent-tx/assent/internal/txnid
            - github.com/assent-tx/assent/internal/reason
            - github.com/assent-tx/assent/internal/lock
            - github.com/assent-tx/assent/internal/txn$
            - github.com/assent-tx/assent/internal/mutant
        public:
          list-mode: lax
          files:
            - "**/participant/*.go"
            - "**/participant/internal/**/*.go"
            - "**/discovery/*.go"
            - "**/api/**/*.go"
            - "!$test"
          allow:
            - github.com/assent-tx/assent/internal/typed # needs the standard library only
            - github.com/assent-tx/assent/internal/auth/signature # likewise
            - github.com/assent-tx/assent/internal/unanswered # likewise
            - github.com/assent-tx/assent/internal/batch # likewise
            - github.com/assent-tx/assent/internal/evidence # likewise
            - github.com/assent-tx/assent/internal/outcome # likewise
            - github.com/assent-tx/assent/internal/localcommit # likewise
            - github.com/assent-tx/assent/internal/agentlink # likewise, and outcome
          deny:
            - pkg: github.com/assent-tx/assent/internal
              desc: users compile this package; it must not need what they cannot import
            - pkg: modernc.org/sqlite
              desc: the driver is the user's choice
        node:
          list-mode: lax
          files:
            - "**/internal/driver/*.go"
            - "!$test"
          deny:
            - pkg: github.com/hashicorp/raft
              desc: the log stands behind internal/replog
            - pkg: github.com/cockroachdb/pebble
              desc: the log stands behind internal/replog
            - pkg: database/sql
              desc: databases stand behind participants
            - pkg: github.com/assent-tx/assent/internal/server
              desc: the server calls the node
        replog:
          list-mode: lax
          files:
            - "**/internal/replog/*.go"
          deny:
            - pkg: github.com/assent-tx/assent/internal/txn$
              desc: the log orders opaque bytes
            - pkg: github.com/assent-tx/assent/internal/shard
              desc: the log orders opaque bytes
        participants:
          list-mode: lax
          files:
            - "**/internal/rm/**/*.go"
            - "!$test"
          deny:
            - pkg: github.com/assent-tx/assent/internal/driver
              desc: the node calls the participants' protocols
            - pkg: github.com/assent-tx/assent/internal/shard
              desc: the node calls the participants' protocols
        server:
          list-mode: lax
          files:
            - "**/internal/server/*.go"
            - "!$test"
          deny:
            - pkg: github.com/assent-tx/assent/internal/shard
              desc: the server speaks to internal/driver
            - pkg: github.com/assent-tx/assent/internal/txn$
              desc: the server speaks to internal/driver
            - pkg: github.com/assent-tx/assent/internal/replog
              desc: the server speaks to internal/driver
            - pkg: github.com/assent-tx/assent/internal/rm
              desc: the server speaks to internal/driver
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
        - pattern: ^time\.(Now|Since|Until|Sleep|After|AfterFunc|Tick|NewTimer|NewTicker)$
          msg: outside the edges time is a value that comes with the event
        - pattern: ^context\.(WithTimeout|WithDeadline)(Cause)?$
          msg: outside the edges time is a value that comes with the event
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
      # The edges own the clock.
      - path: ^(assenttest|cmd/assent|deploy|examples|internal/(agent|auth/login|batch|cluster/([^/]+\.go|peer)|conformance|console|demo/(bench|ledger|localserver|serveproc|shop)|driver|findings/(cache|snapshot)|history|listen|node|replog|rm|server|sweep|telemetry|test/(e2e|[a-z]+test)|typed/renewed|verify)|participant|discovery|rm|[^/]+\.go)
        linters: [forbidigo]
        text: outside the edges
      - path: _test\.go$
        linters: [forbidigo, noctx, exhaustive, interfacebloat, usestdlibvars]
      # These modules use the checkout that they are in.
      - path: ^(deploy|examples/gorm)/go\.mod$
        linters: [gomoddirectives]
        text: local replacement
      # Open lists: who switches over them picks.
      - linters: [exhaustive]
        text: (jsontext|reason)\.
      # A command's main exits; a node whose disk fails must not live on.
      - path: ^(cmd/assent|deploy/release|examples|scripts/.*|internal/replog)/
        linters: [forbidigo]
        text: main alone exits
      # Test beds end with their process, not with a context.
      - path: ^internal/(demo/(bench|freeport|ledger|localserver|serveproc|shop)|test/[a-z]+test)/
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
