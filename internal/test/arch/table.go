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
	".":             {Ring: Public, Imports: []string{"discovery", "internal/unanswered", "internal/home"}},
	"discovery":     {Ring: Public, Imports: []string{"internal/typed"}},
	"api/assent/v1": {Ring: Public},

	"participant": {Ring: Public, Imports: []string{
		"internal/localcommit", "internal/evidence", "discovery", "internal/agentlink", "internal/auth/signature", "internal/batch",
		"internal/outcome", "internal/unanswered", "participant/internal/backend", "participant/internal/diagnose",
		"participant/internal/fence", "participant/internal/localtx", "participant/internal/mysql", "participant/internal/pool",
		"participant/internal/postgres", "participant/internal/protocol", "participant/internal/registry", "participant/internal/serve",
		"participant/internal/sqlite", "participant/internal/store",
	}},
	"participant/internal/protocol": {Ring: Public, Imports: []string{"internal/outcome"}},
	"participant/internal/registry": {Ring: Public, Imports: []string{"discovery", "internal/typed", "participant/internal/protocol"}},
	"participant/internal/serve":    {Ring: Public, Imports: []string{"internal/auth/signature", "internal/batch", "internal/typed", "participant/internal/protocol"}},
	"participant/internal/fence":    {Ring: Public, Imports: []string{"internal/evidence", "participant/internal/protocol"}},
	"participant/internal/pool":     {Ring: Public, Imports: []string{"participant/internal/protocol"}},
	"participant/internal/store":    {Ring: Public, Imports: []string{"internal/evidence", "internal/outcome", "participant/internal/protocol"}},
	"participant/internal/sqlite":   {Ring: Public, Imports: []string{"participant/internal/protocol", "participant/internal/store"}},
	"participant/internal/postgres": {Ring: Public, Imports: []string{
		"internal/localcommit", "internal/agentlink", "internal/outcome", "participant/internal/backend", "participant/internal/localtx",
		"participant/internal/protocol", "participant/internal/store",
	}},
	"participant/internal/mysql": {Ring: Public, Imports: []string{
		"internal/localcommit", "internal/agentlink", "internal/outcome", "participant/internal/backend", "participant/internal/localtx",
		"participant/internal/pool", "participant/internal/protocol", "participant/internal/store",
	}},
	"participant/internal/backend": {Ring: Public, Imports: []string{
		"internal/localcommit", "internal/evidence", "internal/agentlink", "internal/outcome", "participant/internal/fence", "participant/internal/localtx",
		"participant/internal/protocol", "participant/internal/sqlite", "participant/internal/store",
	}},
	"participant/internal/diagnose": {Ring: Public, Imports: []string{"participant/internal/protocol", "participant/internal/postgres", "participant/internal/mysql"}},
	"participant/internal/localtx": {Ring: Public, Imports: []string{
		"participant/internal/pool", "participant/internal/protocol", "participant/internal/sqlite", "participant/internal/store",
	}},

	"internal/typed": {Ring: Public}, // needed by discovery; users do not call it

	"internal/auth/signature": {Ring: Public, Imports: []string{"internal/typed"}}, // for participant
	"internal/batch":          {Ring: Public},                                      // shared by participant and the coordinator
	"internal/home":           {Ring: Public},                                      // for the client
	"sdk/sql":                 {Ring: Public},
	"internal/unanswered":     {Ring: Public}, // shared by the client and participant

	"internal/outcome":   {Ring: Pure},                                          // for participant
	"internal/agentlink": {Ring: Public, Imports: []string{"internal/outcome"}}, // shared by participant and the SQL agents
	"internal/evidence":  {Ring: Public},                                        // shared by participants and the coordinator

	"internal/localcommit": {Ring: Public}, // shared by the SQL agents' participant and the coordinator

	"internal/txnid":  {Ring: Pure},
	"internal/trace":  {Ring: Pure},
	"internal/reason": {Ring: Pure},
	"internal/lock":   {Ring: Pure, Imports: []string{"internal/txnid", "internal/mutant"}},
	"internal/txn":    {Ring: Pure, Imports: []string{"internal/lock", "internal/txnid", "internal/reason", "internal/mutant"}},
	"internal/shard":  {Ring: Pure, Imports: []string{"internal/txn", "internal/lock", "internal/txnid", "internal/reason", "internal/mutant"}},

	"internal/mutant":            {Ring: Quiet}, // compiled to a constant in every ordinary build
	"internal/failpoint":         {Ring: Quiet}, // likewise
	"internal/test/arch":         {Ring: Quiet},
	"internal/test/compat":       {Ring: Quiet},
	"internal/visible":           {Ring: Quiet},
	"internal/demo/contention":   {Ring: Quiet},
	"internal/config":            {Ring: Quiet, Imports: []string{"internal/agent", "internal/reason", "internal/typed", "internal/yamlfile"}},
	"internal/yamlfile":          {Ring: Quiet, Imports: []string{"internal/typed"}},
	"internal/test/check":        {Ring: Quiet},
	"internal/test/check/linear": {Ring: Quiet},
	"internal/test/check/replay": {Ring: Quiet, Imports: []string{"internal/test/check"}},
	"internal/test/sim":          {Ring: Quiet, Imports: []string{"internal/shard", "internal/txn"}},
	"internal/test/sim/actions":  {Ring: Quiet, Imports: []string{"internal/test/sim", "internal/shard", "internal/txn", "internal/lock", "internal/txnid", "internal/reason"}},
	"internal/test/sim/keys":     {Ring: Quiet, Imports: []string{"internal/test/sim", "internal/shard", "internal/txn", "internal/txnid", "internal/reason"}},
	"internal/test/sim/order":    {Ring: Quiet, Imports: []string{"internal/test/sim", "internal/shard", "internal/txn", "internal/lock", "internal/txnid", "internal/reason"}},
	"internal/test/sdks":         {Ring: Quiet},
	"internal/test/overload":     {Ring: Quiet},
	"internal/test/reservations": {Ring: Quiet},
	"internal/test/local":        {Ring: Quiet},
	"internal/test/own":          {Ring: Quiet},
	"internal/test/client":       {Ring: Quiet},
	"internal/test/sim/single":   {Ring: Quiet, Imports: []string{"internal/test/sim", "internal/shard", "internal/txn", "internal/lock", "internal/txnid", "internal/reason", "internal/mutant"}},
	"internal/test/sim/sessions": {Ring: Quiet, Imports: []string{"internal/test/sim", "internal/test/check", "internal/test/check/linear", "internal/test/check/replay", "internal/shard", "internal/txn", "internal/lock", "internal/txnid", "internal/reason"}},
	"internal/test/sim/cluster":  {Ring: Quiet, Imports: []string{"internal/test/sim", "internal/test/sim/sessions", "internal/shard", "internal/txn", "internal/txnid", "internal/reason"}},
	"internal/test/sim/steady":   {Ring: Quiet, Imports: []string{"internal/test/sim", "internal/shard", "internal/txn", "internal/lock", "internal/txnid", "internal/reason"}},
	"internal/test/sim/exhaust":  {Ring: Quiet, Imports: []string{"internal/test/sim", "internal/shard", "internal/txn", "internal/lock", "internal/txnid", "internal/reason", "internal/mutant"}},

	"internal/declare":     {Ring: Quiet, Imports: []string{"internal/lock", "internal/reason", "internal/wire"}},
	"internal/search":      {Ring: Quiet, Imports: []string{"internal/lock", "internal/reason", "internal/typed", "internal/wire"}},
	"internal/wire":        {Ring: Quiet, Imports: []string{"internal/outcome", "internal/reason", "internal/typed"}},
	"internal/server/rest": {Ring: Quiet, Imports: []string{"internal/reason", "internal/typed"}},
	"internal/replog":      {Ring: Edge, Imports: []string{"internal/failpoint", "internal/mutant"}},
	"internal/rm":          {Ring: Edge, Imports: []string{"internal/outcome", "internal/evidence", "internal/txnid"}},
	"internal/rm/queue":    {Ring: Edge, Imports: []string{"internal/rm", "internal/txnid"}},
	"internal/rm/http":     {Ring: Edge, Imports: []string{"internal/evidence", "discovery", "internal/rm", "internal/rm/queue", "internal/trace", "internal/auth/signature", "internal/typed", "internal/batch"}},
	"rm/rmtest":            {Ring: Edge, Imports: []string{"participant", "internal/rm", "internal/rm/http", "internal/auth/signature", "internal/conformance", "internal/conformance/contract"}}, // imported by participants' tests only
	"internal/rm/reach":    {Ring: Edge, Imports: []string{"internal/rm", "internal/rm/queue", "internal/wire"}},
	"internal/rm/local":    {Ring: Edge, Imports: []string{"internal/agentlink", "internal/evidence", "internal/rm", "internal/rm/queue", "participant", "internal/telemetry", "internal/trace"}},
	"internal/sweep":       {Ring: Edge, Imports: []string{"internal/reason", "internal/rm", "internal/txnid", "internal/wire"}},
	"internal/verify":      {Ring: Edge, Imports: []string{"internal/reason", "internal/evidence", "internal/localcommit", "internal/rm", "internal/txn", "internal/txnid", "internal/wire"}},
	"internal/driver": {Ring: Edge, Imports: []string{
		"internal/localcommit", "internal/outcome", "internal/verify", "internal/shard", "internal/txn", "internal/lock", "internal/txnid", "internal/reason",
		"internal/replog", "internal/rm", "internal/mutant", "internal/failpoint", "internal/wire", "internal/telemetry", "internal/sweep", "internal/declare", "internal/rm/queue", "internal/history",
	}},
	"internal/telemetry":         {Ring: Edge, Imports: []string{"internal/trace", "internal/txnid", "internal/typed"}},
	"internal/cluster/placement": {Ring: Pure},
	"internal/listen":            {Ring: Edge},
	"internal/auth/pki":          {Ring: Quiet, Imports: []string{"internal/typed"}},
	"internal/backup":            {Ring: Quiet},
	"internal/cluster/peer":      {Ring: Edge, Imports: []string{"discovery", "internal/listen"}}, // only for discovery.Names
	"internal/cluster": {Ring: Edge, Imports: []string{
		"internal/verify", "internal/driver", "internal/cluster/peer", "internal/replog", "internal/cluster/placement", "internal/rm/reach", "internal/reason", "internal/shard", "internal/txn", "internal/txnid", "internal/wire", "internal/history", "internal/lock",
	}},
	"internal/history":  {Ring: Edge, Imports: []string{"internal/reason", "internal/txnid", "internal/wire"}},
	"internal/findings": {Ring: Edge, Imports: []string{"internal/rm", "internal/wire"}},

	"internal/auth/access": {Ring: Quiet, Imports: []string{"internal/wire"}},
	"internal/auth/login":  {Ring: Edge, Imports: []string{"internal/auth/access", "internal/reason", "internal/typed", "internal/wire", "internal/yamlfile"}},
	"internal/server": {Ring: Edge, Imports: []string{
		"internal/server/rest", "internal/wire", "internal/reason", "internal/trace", "internal/txnid", "api/assent/v1",
		"internal/auth/access", "internal/auth/login", "internal/findings",
		"internal/console", "internal/search",
		"internal/backup", // the format of the backup response
		"internal/listen",
		"internal/lock", // key validation
		"internal/typed", "internal/visible",
	}},

	"internal/console": {Ring: Edge, Imports: []string{"internal/findings", "internal/lock", "internal/reason", "internal/rm", "internal/search", "internal/typed", "internal/visible", "internal/wire"}},

	"internal/node": {Ring: Edge, Imports: []string{
		"internal/cluster", "internal/listen", "internal/driver", "internal/cluster/peer", "internal/auth/pki", "internal/replog", "internal/server",
		"internal/rm/http", "internal/rm/local", "internal/rm/queue", "internal/rm/reach", "internal/wire", "internal/history",
	}},

	"assenttest": {Ring: Edge, Imports: []string{".", "participant", "internal/node", "internal/driver", "internal/replog", "internal/history", "internal/agent", "internal/agent/mysql", "internal/agent/postgres"}}, // imported by users' tests only

	"examples/patterns": {Ring: Edge, Imports: []string{".", "participant"}}, // public packages only
	"examples/shop":     {Ring: Edge, Imports: []string{"."}},
	"examples/stripe":   {Ring: Edge},

	"examples/conformance/client":      {Ring: Edge, Imports: []string{"."}},
	"examples/conformance/participant": {Ring: Edge, Imports: []string{"discovery", "participant"}},

	"internal/conformance":                  {Ring: Edge},
	"internal/conformance/contract":         {Ring: Edge, Imports: []string{"internal/auth/signature", "internal/conformance", "internal/rm", "internal/rm/http"}},
	"internal/conformance/database":         {Ring: Edge},
	"internal/conformance/clientsuite":      {Ring: Edge, Imports: []string{"internal/agent", "internal/agent/mysql", "internal/agent/postgres", "internal/agent/sqlagent", "internal/conformance", "internal/conformance/database", "internal/demo/localserver", "internal/driver", "internal/node"}},
	"internal/conformance/participantsuite": {Ring: Edge, Imports: []string{"internal/auth/signature", "internal/conformance", "internal/conformance/contract", "internal/conformance/database", "internal/demo/localserver", "internal/demo/freeport", "internal/server/rest", "internal/typed", "internal/yamlfile"}},

	"internal/agent":          {Ring: Edge, Imports: []string{"internal/agentlink", "internal/localcommit", "internal/outcome", "participant", "discovery", "internal/listen", "internal/typed"}},
	"internal/agent/postgres": {Ring: Edge, Imports: []string{"internal/localcommit", "internal/outcome", "internal/agent", "internal/agent/sqlagent", "internal/agentlink", "internal/typed", "participant", "sdk/sql"}},
	"internal/agent/sqlagent": {Ring: Edge, Imports: []string{"internal/agent", "internal/agentlink", "internal/declare", "internal/outcome", "internal/typed", "internal/wire", "internal/yamlfile", "participant"}},
	"internal/agent/mysql":    {Ring: Edge, Imports: []string{"internal/localcommit", "internal/outcome", "internal/agent", "internal/agent/sqlagent", "internal/agentlink", "internal/typed", "participant", "sdk/sql"}},
	"internal/agent/redis":    {Ring: Edge, Imports: []string{"internal/evidence", "internal/agent", "internal/outcome", "internal/typed", "participant"}},
	"internal/agent/publish":  {Ring: Edge, Imports: []string{"internal/agent", "internal/trace", "participant"}},
	"internal/agent/kafka":    {Ring: Edge, Imports: []string{"internal/agent", "internal/agent/publish", "internal/txnid", "participant"}},
	"internal/agent/nats":     {Ring: Edge, Imports: []string{"internal/agent", "internal/agent/publish", "internal/typed", "participant"}},
	"internal/agent/rabbitmq": {Ring: Edge, Imports: []string{"internal/agent", "internal/agent/publish", "internal/typed", "participant"}},

	// Test beds and the demo.
	"internal/test/certtest":       {Ring: Edge},
	"internal/test/proxytest":      {Ring: Edge},
	"internal/test/kafkatest":      {Ring: Edge, Imports: []string{"internal/auth/pki", "internal/demo/freeport", "internal/demo/localserver"}},
	"internal/test/mysqltest":      {Ring: Edge, Imports: []string{"internal/test/certtest", "internal/demo/localserver"}},
	"internal/test/natstest":       {Ring: Edge, Imports: []string{"internal/demo/freeport", "internal/demo/localserver"}},
	"internal/test/transitiontest": {Ring: Edge, Imports: []string{"internal/outcome", "participant"}},

	"internal/test/publishtest": {Ring: Edge, Imports: []string{"internal/agent", "internal/agent/publish", "internal/test/proxytest", "participant", "rm/rmtest"}},
	"internal/test/rabbittest":  {Ring: Edge, Imports: []string{"internal/demo/freeport", "internal/test/certtest", "internal/demo/localserver"}},
	"internal/test/redistest":   {Ring: Edge, Imports: []string{"internal/test/certtest", "internal/demo/localserver"}},
	"internal/demo/localserver": {Ring: Edge, Imports: []string{"internal/demo/freeport"}},
	"internal/demo/shop":        {Ring: Edge, Imports: []string{"internal/agent/publish", "internal/demo/ledger", "internal/demo/localserver", "internal/demo/freeport", "internal/demo/serveproc", "internal/server/rest", "participant"}},
	"internal/demo/ledger":      {Ring: Edge, Imports: []string{"internal/txnid", "participant", "discovery"}},
	"internal/test/pgtest":      {Ring: Edge, Imports: []string{"internal/demo/freeport", "internal/demo/localserver"}},
	"internal/test/porttest":    {Ring: Edge, Imports: []string{"internal/demo/freeport"}},
	"internal/test/wiretest":    {Ring: Quiet, Imports: []string{"internal/test/compat"}},
	"internal/demo/freeport":    {Ring: Edge},
	"internal/demo/serveproc":   {Ring: Edge, Imports: []string{"internal/demo/freeport", "internal/server/rest", "internal/txnid"}},
	"internal/test/e2e":         {Ring: Edge, Imports: []string{".", "internal/test/check", "internal/test/check/linear", "internal/test/check/replay", "internal/demo/ledger", "internal/demo/serveproc", "internal/demo/bench", "internal/test/pgtest"}},
	"internal/demo/bench":       {Ring: Edge, Imports: []string{".", "discovery", "internal/demo/contention", "internal/demo/freeport", "internal/auth/pki", "internal/replog", "internal/demo/serveproc", "internal/auth/signature", "internal/txnid", "internal/typed", "internal/agent", "internal/batch", "internal/history", "internal/server/rest", "internal/txn", "internal/wire"}},

	"internal/auth/login/jwttest": {Ring: Edge},

	"cmd/assent":          {Ring: Edge, Imports: []string{"..."}},
	"scripts/openapi":     {Ring: Quiet},
	"scripts/performance": {Ring: Edge, Imports: []string{"internal/demo/bench"}},
	"scripts/tiers":       {Ring: Quiet},
}

// Libraries maps an import path prefix to the packages whose non-test files may import it. Libraries
// that are not listed are unrestricted. "dir/..." stands for dir and the packages below it.
var Libraries = map[string][]string{
	"github.com/hashicorp/raft":           {"internal/replog"},
	"github.com/hashicorp/go-hclog":       {"internal/replog"},
	"github.com/cockroachdb/pebble":       {"internal/replog", "internal/history"}, // history uses only its file system interface
	"database/sql":                        {".", "examples/conformance/...", "participant/...", "internal/agentlink", "internal/agent/sqlagent", "internal/agent/postgres", "internal/agent/mysql", "internal/test/mysqltest", "internal/demo/...", "rm/rmtest", "cmd/assent", "examples/patterns", "examples/shop", "examples/stripe", "internal/conformance/database"},
	"github.com/go-sql-driver/mysql":      {"internal/agent/mysql", "internal/test/mysqltest", "internal/demo/...", "internal/conformance/database", "examples/conformance/client"},
	"github.com/redis/go-redis":           {"internal/agent/redis", "internal/test/redistest", "internal/demo/..."},
	"github.com/twmb/franz-go":            {"internal/agent/kafka", "internal/test/kafkatest", "internal/demo/..."},
	"github.com/nats-io":                  {"internal/agent/nats", "internal/test/natstest", "internal/demo/..."},
	"github.com/rabbitmq/amqp091-go":      {"internal/agent/rabbitmq", "internal/test/rabbittest", "internal/demo/..."},
	"modernc.org/sqlite":                  {"internal/demo/ledger", "cmd/assent", "examples/patterns", "examples/stripe"},
	"google.golang.org/grpc":              {"api/assent/v1", "internal/server", "internal/cluster/peer", "cmd/assent"},
	"github.com/prometheus/client_golang": {"assenttest", "internal/agent/...", "internal/conformance/clientsuite", "internal/test/publishtest", "internal/node", "internal/driver", "internal/server", "cmd/assent"},
	"go.opentelemetry.io":                 {"internal/telemetry", "internal/driver"},
	"github.com/tidwall/btree":            {"internal/driver", "internal/agent/kafka"},
	"github.com/alecthomas/kong":          {"cmd/assent", "internal/config"},
	"go.yaml.in/yaml":                     {"internal/auth/login", "cmd/assent", "internal/config", "internal/yamlfile", "internal/agent/sqlagent"},
	"math/rand":                           {"internal/demo/...", "internal/test/sim", "internal/agent/kafka", "internal/replog", "internal/driver", "internal/history", "internal/home", "internal/cluster", "internal/cluster/peer", "participant/...", "discovery", ".", "cmd/assent"},
	"github.com/anishathalye/porcupine":   {"internal/test/check/linear"},
	"testing":                             {"assenttest", "rm/rmtest", "internal/auth/login/jwttest", "internal/test/..."},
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
