package arch

// Module is the path of the module that this package guards.
const Module = "github.com/assent-tx/assent"

// Ring is a package's architectural layer, which determines what the package may do.
type Ring uint8

// The rings of docs/internals/architecture.md.
const (
	Pure   Ring = iota + 1 // a function of its inputs: no clock, goroutine, channel, random, I/O or map order
	Edge                   // thin shells around the pure ring: goroutines, clocks, sockets, disks
	Quiet                  // neither pure nor in need of a clock
	Public                 // what users compile: nothing internal
)

// Package is one entry of Table.
type Package struct {
	Ring Ring
	// Imports lists the packages of this module that non-test files may import, relative to the module
	// root. "..." allows all of them. Test files are not restricted.
	Imports []string
}

// Table lists every package of the module, keyed by directory.
var Table = map[string]Package{
	".":             {Ring: Public, Imports: []string{"discovery", "internal/sdk/unanswered", "internal/sdk/home"}},
	"discovery":     {Ring: Public, Imports: []string{"internal/text/input"}},
	"api/assent/v1": {Ring: Public},

	"participant": {Ring: Public, Imports: []string{
		"internal/protocol/localcommit", "internal/protocol/evidence", "discovery", "internal/sdk/agentlink", "internal/protocol/signature", "internal/protocol/batch",
		"internal/protocol/outcome", "internal/sdk/unanswered", "participant/internal/backend", "participant/internal/diagnose",
		"participant/internal/fence", "participant/internal/localtx", "participant/internal/mysql", "participant/internal/pool",
		"participant/internal/postgres", "participant/internal/protocol", "participant/internal/registry", "participant/internal/serve",
		"participant/internal/sqlite", "participant/internal/store",
	}},
	"participant/internal/protocol": {Ring: Public, Imports: []string{"internal/protocol/outcome"}},
	"participant/internal/registry": {Ring: Public, Imports: []string{"discovery", "internal/text/input", "participant/internal/protocol"}},
	"participant/internal/serve":    {Ring: Public, Imports: []string{"internal/protocol/signature", "internal/protocol/batch", "internal/text/input", "participant/internal/protocol"}},
	"participant/internal/fence":    {Ring: Public, Imports: []string{"internal/protocol/evidence", "participant/internal/protocol"}},
	"participant/internal/pool":     {Ring: Public, Imports: []string{"participant/internal/protocol"}},
	"participant/internal/store":    {Ring: Public, Imports: []string{"internal/protocol/evidence", "internal/protocol/outcome", "participant/internal/protocol"}},
	"participant/internal/sqlite":   {Ring: Public, Imports: []string{"participant/internal/protocol", "participant/internal/store"}},
	"participant/internal/postgres": {Ring: Public, Imports: []string{
		"internal/protocol/localcommit", "internal/sdk/agentlink", "internal/protocol/outcome", "participant/internal/backend", "participant/internal/localtx",
		"participant/internal/protocol", "participant/internal/store",
	}},
	"participant/internal/mysql": {Ring: Public, Imports: []string{
		"internal/protocol/localcommit", "internal/sdk/agentlink", "internal/protocol/outcome", "participant/internal/backend", "participant/internal/localtx",
		"participant/internal/pool", "participant/internal/protocol", "participant/internal/store",
	}},
	"participant/internal/backend": {Ring: Public, Imports: []string{
		"internal/protocol/localcommit", "internal/protocol/evidence", "internal/sdk/agentlink", "internal/protocol/outcome", "participant/internal/fence", "participant/internal/localtx",
		"participant/internal/protocol", "participant/internal/sqlite", "participant/internal/store",
	}},
	"participant/internal/diagnose": {Ring: Public, Imports: []string{"participant/internal/protocol", "participant/internal/postgres", "participant/internal/mysql"}},
	"participant/internal/localtx": {Ring: Public, Imports: []string{
		"participant/internal/pool", "participant/internal/protocol", "participant/internal/sqlite", "participant/internal/store",
	}},

	"internal/text/input": {Ring: Public}, // needed by discovery; users do not call it

	"internal/protocol/signature": {Ring: Public, Imports: []string{"internal/text/input"}}, // for participant
	"internal/protocol/batch":     {Ring: Public},                                           // shared by participant and the coordinator
	"internal/sdk/home":           {Ring: Public},                                           // for the client
	"sdk/sql":                     {Ring: Public},
	"internal/sdk/unanswered":     {Ring: Public}, // shared by the client and participant

	"internal/protocol/outcome":  {Ring: Pure},                                                   // for participant
	"internal/sdk/agentlink":     {Ring: Public, Imports: []string{"internal/protocol/outcome"}}, // shared by participant and the SQL agents
	"internal/protocol/evidence": {Ring: Public},                                                 // shared by participants and the coordinator

	"internal/protocol/localcommit": {Ring: Public}, // shared by the SQL agents' participant and the coordinator

	"internal/protocol/txnid":  {Ring: Pure},
	"internal/protocol/trace":  {Ring: Pure},
	"internal/protocol/reason": {Ring: Pure},
	"internal/core/lock":       {Ring: Pure, Imports: []string{"internal/protocol/txnid", "internal/fault/mutant"}},
	"internal/core/txn":        {Ring: Pure, Imports: []string{"internal/core/lock", "internal/protocol/txnid", "internal/protocol/reason", "internal/fault/mutant"}},
	"internal/core/shard":      {Ring: Pure, Imports: []string{"internal/core/txn", "internal/core/lock", "internal/protocol/txnid", "internal/protocol/reason", "internal/fault/mutant"}},

	"internal/fault/mutant":      {Ring: Quiet}, // compiled to a constant in every ordinary build
	"internal/fault/failpoint":   {Ring: Quiet}, // likewise
	"internal/test/arch":         {Ring: Quiet},
	"internal/test/compat":       {Ring: Quiet},
	"internal/text/escape":       {Ring: Quiet},
	"internal/bench/contention":  {Ring: Quiet},
	"internal/config":            {Ring: Quiet, Imports: []string{"internal/agent", "internal/protocol/reason", "internal/text/input", "internal/text/yamlfile"}},
	"internal/text/yamlfile":     {Ring: Quiet, Imports: []string{"internal/text/input"}},
	"internal/test/check":        {Ring: Quiet},
	"internal/test/check/linear": {Ring: Quiet},
	"internal/test/check/replay": {Ring: Quiet, Imports: []string{"internal/test/check"}},
	"internal/test/sim":          {Ring: Quiet, Imports: []string{"internal/core/shard", "internal/core/txn"}},
	"internal/test/sim/actions":  {Ring: Quiet, Imports: []string{"internal/test/sim", "internal/core/shard", "internal/core/txn", "internal/core/lock", "internal/protocol/txnid", "internal/protocol/reason"}},
	"internal/test/sim/keys":     {Ring: Quiet, Imports: []string{"internal/test/sim", "internal/core/shard", "internal/core/txn", "internal/protocol/txnid", "internal/protocol/reason"}},
	"internal/test/sim/order":    {Ring: Quiet, Imports: []string{"internal/test/sim", "internal/core/shard", "internal/core/txn", "internal/core/lock", "internal/protocol/txnid", "internal/protocol/reason"}},
	"internal/test/sdks":         {Ring: Quiet},
	"internal/test/overload":     {Ring: Quiet},
	"internal/test/reservations": {Ring: Quiet},
	"internal/test/local":        {Ring: Quiet},
	"internal/test/own":          {Ring: Quiet},
	"internal/test/client":       {Ring: Quiet},
	"internal/test/sim/single":   {Ring: Quiet, Imports: []string{"internal/test/sim", "internal/core/shard", "internal/core/txn", "internal/core/lock", "internal/protocol/txnid", "internal/protocol/reason", "internal/fault/mutant"}},
	"internal/test/sim/sessions": {Ring: Quiet, Imports: []string{"internal/test/sim", "internal/test/check", "internal/test/check/linear", "internal/test/check/replay", "internal/core/shard", "internal/core/txn", "internal/core/lock", "internal/protocol/txnid", "internal/protocol/reason"}},
	"internal/test/sim/cluster":  {Ring: Quiet, Imports: []string{"internal/test/sim", "internal/test/sim/sessions", "internal/core/shard", "internal/core/txn", "internal/protocol/txnid", "internal/protocol/reason"}},
	"internal/test/sim/steady":   {Ring: Quiet, Imports: []string{"internal/test/sim", "internal/core/shard", "internal/core/txn", "internal/core/lock", "internal/protocol/txnid", "internal/protocol/reason"}},
	"internal/test/sim/exhaust":  {Ring: Quiet, Imports: []string{"internal/test/sim", "internal/core/shard", "internal/core/txn", "internal/core/lock", "internal/protocol/txnid", "internal/protocol/reason", "internal/fault/mutant"}},

	"internal/declare":          {Ring: Quiet, Imports: []string{"internal/core/lock", "internal/protocol/reason", "internal/protocol/wire"}},
	"internal/node/search":      {Ring: Quiet, Imports: []string{"internal/core/lock", "internal/protocol/reason", "internal/text/input", "internal/protocol/wire"}},
	"internal/protocol/wire":    {Ring: Quiet, Imports: []string{"internal/protocol/outcome", "internal/protocol/reason", "internal/text/input"}},
	"internal/node/server/rest": {Ring: Quiet, Imports: []string{"internal/protocol/reason", "internal/text/input"}},
	"internal/node/replog":      {Ring: Edge, Imports: []string{"internal/fault/failpoint", "internal/fault/mutant"}},
	"internal/node/rm":          {Ring: Edge, Imports: []string{"internal/protocol/outcome", "internal/protocol/evidence", "internal/protocol/txnid"}},
	"internal/node/rm/queue":    {Ring: Edge, Imports: []string{"internal/node/rm", "internal/protocol/txnid"}},
	"internal/node/rm/http":     {Ring: Edge, Imports: []string{"internal/protocol/evidence", "discovery", "internal/node/rm", "internal/node/rm/queue", "internal/protocol/trace", "internal/protocol/signature", "internal/text/input", "internal/protocol/batch"}},
	"rm/rmtest":                 {Ring: Edge, Imports: []string{"participant", "internal/node/rm", "internal/node/rm/http", "internal/protocol/signature", "internal/conformance", "internal/conformance/contract"}}, // imported by participants' tests only
	"internal/node/rm/reach":    {Ring: Edge, Imports: []string{"internal/node/rm", "internal/node/rm/queue", "internal/protocol/wire"}},
	"internal/node/rm/local":    {Ring: Edge, Imports: []string{"internal/sdk/agentlink", "internal/protocol/evidence", "internal/node/rm", "internal/node/rm/queue", "participant", "internal/node/telemetry", "internal/protocol/trace"}},
	"internal/node/sweep":       {Ring: Edge, Imports: []string{"internal/protocol/reason", "internal/node/rm", "internal/protocol/txnid", "internal/protocol/wire"}},
	"internal/node/lostcommits": {Ring: Edge, Imports: []string{"internal/protocol/reason", "internal/protocol/evidence", "internal/protocol/localcommit", "internal/node/rm", "internal/core/txn", "internal/protocol/txnid", "internal/protocol/wire"}},
	"internal/node/driver": {Ring: Edge, Imports: []string{
		"internal/protocol/localcommit", "internal/protocol/outcome", "internal/node/lostcommits", "internal/core/shard", "internal/core/txn", "internal/core/lock", "internal/protocol/txnid", "internal/protocol/reason",
		"internal/node/replog", "internal/node/rm", "internal/fault/mutant", "internal/fault/failpoint", "internal/protocol/wire", "internal/node/telemetry", "internal/node/sweep", "internal/declare", "internal/node/rm/queue", "internal/node/history",
	}},
	"internal/node/telemetry":         {Ring: Edge, Imports: []string{"internal/protocol/trace", "internal/protocol/txnid", "internal/text/input"}},
	"internal/node/cluster/placement": {Ring: Pure},
	"internal/listen":                 {Ring: Edge},
	"internal/node/auth/pki":          {Ring: Quiet, Imports: []string{"internal/text/input"}},
	"internal/node/backup":            {Ring: Quiet},
	"internal/node/cluster/peer":      {Ring: Edge, Imports: []string{"discovery", "internal/listen"}}, // only for discovery.Names
	"internal/node/cluster": {Ring: Edge, Imports: []string{
		"internal/node/lostcommits", "internal/node/driver", "internal/node/cluster/peer", "internal/node/replog", "internal/node/cluster/placement", "internal/node/rm/reach", "internal/protocol/reason", "internal/core/shard", "internal/core/txn", "internal/protocol/txnid", "internal/protocol/wire", "internal/node/history", "internal/core/lock",
	}},
	"internal/node/history":  {Ring: Edge, Imports: []string{"internal/protocol/reason", "internal/protocol/txnid", "internal/protocol/wire"}},
	"internal/node/findings": {Ring: Edge, Imports: []string{"internal/node/rm", "internal/protocol/wire"}},

	"internal/node/auth/access": {Ring: Quiet, Imports: []string{"internal/protocol/wire"}},
	"internal/node/auth/login":  {Ring: Edge, Imports: []string{"internal/node/auth/access", "internal/protocol/reason", "internal/text/input", "internal/protocol/wire", "internal/text/yamlfile"}},
	"internal/node/server": {Ring: Edge, Imports: []string{
		"internal/node/server/rest", "internal/protocol/wire", "internal/protocol/reason", "internal/protocol/trace", "internal/protocol/txnid", "api/assent/v1",
		"internal/node/auth/access", "internal/node/auth/login", "internal/node/findings",
		"internal/node/console", "internal/node/search",
		"internal/node/backup", // the format of the backup response
		"internal/listen",
		"internal/core/lock", // key validation
		"internal/text/input", "internal/text/escape",
	}},

	"internal/node/console": {Ring: Edge, Imports: []string{"internal/node/findings", "internal/core/lock", "internal/protocol/reason", "internal/node/rm", "internal/node/search", "internal/text/input", "internal/text/escape", "internal/protocol/wire"}},

	"internal/node": {Ring: Edge, Imports: []string{
		"internal/node/cluster", "internal/listen", "internal/node/driver", "internal/node/cluster/peer", "internal/node/auth/pki", "internal/node/replog", "internal/node/server",
		"internal/node/rm/http", "internal/node/rm/local", "internal/node/rm/queue", "internal/node/rm/reach", "internal/protocol/wire", "internal/node/history",
	}},

	"assenttest": {Ring: Edge, Imports: []string{".", "participant", "internal/node", "internal/node/driver", "internal/node/replog", "internal/node/history", "internal/agent", "internal/agent/mysql", "internal/agent/postgres"}}, // imported by users' tests only

	"examples/patterns": {Ring: Edge, Imports: []string{".", "participant"}}, // public packages only
	"examples/shop":     {Ring: Edge, Imports: []string{"."}},
	"examples/stripe":   {Ring: Edge},

	"examples/conformance/client":      {Ring: Edge, Imports: []string{"."}},
	"examples/conformance/participant": {Ring: Edge, Imports: []string{"discovery", "participant"}},

	"internal/conformance":                  {Ring: Edge},
	"internal/conformance/contract":         {Ring: Edge, Imports: []string{"internal/protocol/signature", "internal/conformance", "internal/node/rm", "internal/node/rm/http"}},
	"internal/conformance/database":         {Ring: Edge},
	"internal/conformance/clientsuite":      {Ring: Edge, Imports: []string{"internal/agent", "internal/agent/mysql", "internal/agent/postgres", "internal/agent/sqlagent", "internal/conformance", "internal/conformance/database", "internal/testbed/localserver", "internal/node/driver", "internal/node"}},
	"internal/conformance/participantsuite": {Ring: Edge, Imports: []string{"internal/protocol/signature", "internal/conformance", "internal/conformance/contract", "internal/conformance/database", "internal/testbed/localserver", "internal/testbed/freeport", "internal/node/server/rest", "internal/text/input", "internal/text/yamlfile"}},

	"internal/agent":          {Ring: Edge, Imports: []string{"internal/sdk/agentlink", "internal/protocol/localcommit", "internal/protocol/outcome", "participant", "discovery", "internal/listen", "internal/text/input"}},
	"internal/agent/postgres": {Ring: Edge, Imports: []string{"internal/protocol/localcommit", "internal/protocol/outcome", "internal/agent", "internal/agent/sqlagent", "internal/sdk/agentlink", "internal/text/input", "participant", "sdk/sql"}},
	"internal/agent/sqlagent": {Ring: Edge, Imports: []string{"internal/agent", "internal/sdk/agentlink", "internal/declare", "internal/protocol/outcome", "internal/text/input", "internal/protocol/wire", "internal/text/yamlfile", "participant"}},
	"internal/agent/mysql":    {Ring: Edge, Imports: []string{"internal/protocol/localcommit", "internal/protocol/outcome", "internal/agent", "internal/agent/sqlagent", "internal/sdk/agentlink", "internal/text/input", "participant", "sdk/sql"}},
	"internal/agent/redis":    {Ring: Edge, Imports: []string{"internal/protocol/evidence", "internal/agent", "internal/protocol/outcome", "internal/text/input", "participant"}},
	"internal/agent/publish":  {Ring: Edge, Imports: []string{"internal/agent", "internal/protocol/trace", "participant"}},
	"internal/agent/kafka":    {Ring: Edge, Imports: []string{"internal/agent", "internal/agent/publish", "internal/protocol/txnid", "participant"}},
	"internal/agent/nats":     {Ring: Edge, Imports: []string{"internal/agent", "internal/agent/publish", "internal/text/input", "participant"}},
	"internal/agent/rabbitmq": {Ring: Edge, Imports: []string{"internal/agent", "internal/agent/publish", "internal/text/input", "participant"}},

	// Test beds and the demo.
	"internal/test/certtest":       {Ring: Edge},
	"internal/test/proxytest":      {Ring: Edge},
	"internal/test/kafkatest":      {Ring: Edge, Imports: []string{"internal/node/auth/pki", "internal/testbed/freeport", "internal/testbed/localserver"}},
	"internal/test/mysqltest":      {Ring: Edge, Imports: []string{"internal/test/certtest", "internal/testbed/localserver"}},
	"internal/test/natstest":       {Ring: Edge, Imports: []string{"internal/testbed/freeport", "internal/testbed/localserver"}},
	"internal/test/transitiontest": {Ring: Edge, Imports: []string{"internal/protocol/outcome", "participant"}},

	"internal/test/publishtest":    {Ring: Edge, Imports: []string{"internal/agent", "internal/agent/publish", "internal/test/proxytest", "participant", "rm/rmtest"}},
	"internal/test/rabbittest":     {Ring: Edge, Imports: []string{"internal/testbed/freeport", "internal/test/certtest", "internal/testbed/localserver"}},
	"internal/test/redistest":      {Ring: Edge, Imports: []string{"internal/test/certtest", "internal/testbed/localserver"}},
	"internal/testbed/localserver": {Ring: Edge, Imports: []string{"internal/testbed/freeport"}},
	"internal/demo/shop":           {Ring: Edge, Imports: []string{"internal/agent/publish", "internal/demo/ledger", "internal/testbed/localserver", "internal/testbed/freeport", "internal/testbed/serveproc", "internal/node/server/rest", "participant"}},
	"internal/demo/ledger":         {Ring: Edge, Imports: []string{"internal/protocol/txnid", "participant", "discovery"}},
	"internal/test/pgtest":         {Ring: Edge, Imports: []string{"internal/testbed/freeport", "internal/testbed/localserver"}},
	"internal/test/porttest":       {Ring: Edge, Imports: []string{"internal/testbed/freeport"}},
	"internal/test/wiretest":       {Ring: Quiet, Imports: []string{"internal/test/compat"}},
	"internal/testbed/freeport":    {Ring: Edge},
	"internal/testbed/serveproc":   {Ring: Edge, Imports: []string{"internal/testbed/freeport", "internal/node/server/rest", "internal/protocol/txnid"}},
	"internal/test/e2e":            {Ring: Edge, Imports: []string{".", "internal/test/check", "internal/test/check/linear", "internal/test/check/replay", "internal/demo/ledger", "internal/testbed/serveproc", "internal/bench", "internal/test/pgtest"}},
	"internal/bench":               {Ring: Edge, Imports: []string{".", "discovery", "internal/bench/contention", "internal/testbed/freeport", "internal/node/auth/pki", "internal/node/replog", "internal/testbed/serveproc", "internal/protocol/signature", "internal/protocol/txnid", "internal/text/input", "internal/agent", "internal/protocol/batch", "internal/node/history", "internal/node/server/rest", "internal/core/txn", "internal/protocol/wire"}},

	"internal/node/auth/login/jwttest": {Ring: Edge},

	"cmd/assent":          {Ring: Edge, Imports: []string{"..."}},
	"scripts/openapi":     {Ring: Quiet},
	"scripts/performance": {Ring: Edge, Imports: []string{"internal/bench"}},
	"scripts/tiers":       {Ring: Quiet},
}

// Libraries maps an import path prefix to the packages whose non-test files may import it. Libraries
// that are not listed are unrestricted. "dir/..." stands for dir and the packages below it.
var Libraries = map[string][]string{
	"github.com/hashicorp/raft":           {"internal/node/replog"},
	"github.com/hashicorp/go-hclog":       {"internal/node/replog"},
	"github.com/cockroachdb/pebble":       {"internal/node/replog", "internal/node/history"}, // history uses only its file system interface
	"database/sql":                        {".", "examples/conformance/...", "participant/...", "internal/sdk/agentlink", "internal/agent/sqlagent", "internal/agent/postgres", "internal/agent/mysql", "internal/test/mysqltest", "internal/demo/...", "rm/rmtest", "cmd/assent", "examples/patterns", "examples/shop", "examples/stripe", "internal/conformance/database"},
	"github.com/go-sql-driver/mysql":      {"internal/agent/mysql", "internal/test/mysqltest", "internal/demo/...", "internal/conformance/database", "examples/conformance/client"},
	"github.com/redis/go-redis":           {"internal/agent/redis", "internal/test/redistest", "internal/demo/..."},
	"github.com/twmb/franz-go":            {"internal/agent/kafka", "internal/test/kafkatest", "internal/demo/..."},
	"github.com/nats-io":                  {"internal/agent/nats", "internal/test/natstest", "internal/demo/..."},
	"github.com/rabbitmq/amqp091-go":      {"internal/agent/rabbitmq", "internal/test/rabbittest", "internal/demo/..."},
	"modernc.org/sqlite":                  {"internal/demo/ledger", "cmd/assent", "examples/patterns", "examples/stripe"},
	"google.golang.org/grpc":              {"api/assent/v1", "internal/node/server", "internal/node/cluster/peer", "cmd/assent"},
	"github.com/prometheus/client_golang": {"assenttest", "internal/agent/...", "internal/conformance/clientsuite", "internal/test/publishtest", "internal/node", "internal/node/driver", "internal/node/server", "cmd/assent"},
	"go.opentelemetry.io":                 {"internal/node/telemetry", "internal/node/driver"},
	"github.com/tidwall/btree":            {"internal/node/driver", "internal/agent/kafka"},
	"github.com/alecthomas/kong":          {"cmd/assent", "internal/config"},
	"go.yaml.in/yaml":                     {"internal/node/auth/login", "cmd/assent", "internal/config", "internal/text/yamlfile", "internal/agent/sqlagent"},
	"math/rand":                           {"internal/demo/...", "internal/test/sim", "internal/agent/kafka", "internal/node/replog", "internal/node/driver", "internal/node/history", "internal/sdk/home", "internal/node/cluster", "internal/node/cluster/peer", "participant/...", "discovery", ".", "cmd/assent"},
	"github.com/anishathalye/porcupine":   {"internal/test/check/linear"},
	"testing":                             {"assenttest", "rm/rmtest", "internal/node/auth/login/jwttest", "internal/test/..."},
}

// pureImports lists the only packages from outside this module that the pure ring may import. All are
// deterministic, which rules out time, context, sync, os, io, net, rand, runtime, log, unsafe and reflect.
var pureImports = []string{
	"bytes", "cmp", "container/heap", "container/list", "crypto/sha256", "encoding/binary", "encoding/hex", "errors", "fmt",
	"hash", "hash/crc32", "hash/fnv", "iter", "maps", "math", "math/bits", "slices", "sort", "strconv",
	"strings", "unicode", "unicode/utf8", "golang.org/x/text/unicode/norm",
}

// clock lists the functions that read or wait for the real clock, by package.
var clock = map[string][]string{
	"time":    {"Now", "Since", "Until", "Sleep", "After", "AfterFunc", "Tick", "NewTimer", "NewTicker"},
	"context": {"WithTimeout", "WithTimeoutCause", "WithDeadline", "WithDeadlineCause"},
}

// clockFree are the public packages that need no clock.
var clockFree = []string{"api/assent/v1"}

// badNames lists package names that say nothing about what the package owns.
var badNames = []string{
	"common", "util", "utils", "helper", "helpers", "type", "types", "impl", "base", "interfaces",
	"manager", "managers", "misc", "shared", "lib", "core",
}
