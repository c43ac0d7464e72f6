package http

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"flag"
	"fmt"
	"iter"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

var updateRecord = flag.Bool("update", false, "rewrite "+recordFile)

const recordFile = "testdata/access_record.txt"

const recordHeading = `# The status and the audit entry of each operation. To rewrite this file, run
#   go test ./integration/operations/http -run TestAccessRecord -update
#
# The six columns are a client without credentials, a user without a tag, and users with the tags management,
# policymaker, monitoring and administrator. They have all permissions in the tenant "own" and none in "foreign".
# A letter stands for an audit entry: c for change, e for export and b for browse. The last column has their details.
`

// recordedUsers are named after their tags. The first sends no credentials.
var recordedUsers = []string{"", "untagged", "management", "policymaker", "monitoring", "administrator"}

// sampleBodies are valid bodies, by an expression for the route. The first match counts.
var sampleBodies = [][2]string{
	{`^POST .*/publish$`, `{"routing_key":"x","payload":"text","payload_encoding":"string","properties":{}}`},
	{`^POST .*/get$`, `{"count":1,"ackmode":"ack_requeue_true","encoding":"auto"}`},
	{`^POST .*/(move|replay)$`, `{"queue":"to"}`},
	{`^POST .*/rewind$`, `{"to":"start"}`},
	{`^POST .*/bulk-delete$`, `{"users":["x"]}`},
	{`^POST .*/isolate$`, `{"vhost":"own","name":"x"}`},
	{`^POST /api/bindings/`, `{"routing_key":"x"}`},
	{`^POST /api/packet-traces`, `{"client_id":"x","seconds":1}`},
	{`^(PUT|POST) /api/definitions`, `{"queues":[]}`},
	{`^PUT .*/log$`, `{"topic":"events"}`},
	{`^PUT .*/config$`, `{"config":{"retention.ms":"60000"}}`},
	{`^PUT .*/leader$`, `{"node":"1"}`},
	{`^PUT /api/exchanges/`, `{"type":"topic","durable":true}`},
	{`^PUT /api/queues/`, `{"durable":true}`},
	{`^(PUT|POST) /api/(operator-)?policies/`, `{"pattern":"^none$","apply-to":"queues","definition":{"max-length":5}}`},
	{`^PUT /api/permissions/`, `{"configure":".*","write":".*","read":".*"}`},
	{`^PUT /api/topic-permissions/`, `{"exchange":"x","write":".*","read":".*"}`},
	{`^PUT /api/users/`, `{"tags":[],"keep_password":true}`},
	{`^PUT /api/(user|vhost)-limits/`, `{"value":1000}`},
	{`^PUT /api/quotas`, `{"vhost":"own","limits":{"max-queues":1000}}`},
	{`^PUT /api/routes/`, `{"topic":"events","template":"out"}`},
	{`^PUT /api/log-level`, `{"level":"info"}`},
	{`^PUT /api/parameters/`,
		`{"value":{"src-uri":"amqp:///TENANT","src-queue":"from","dest-uri":"amqp:///TENANT","dest-queue":"to"}}`},
	{`^(PUT|POST) /api/(roles/.*/)?rules/`, `{"mqtt":[{"effect":"allow","access":"read","filter":"#"}]}`},
}

// sampleQueries are the queries that some operations need.
var sampleQueries = [][2]string{
	{`/test$`, "topic=x"},
	{`/search$|/find/`, "text=x"},
	{`/route-test/`, "mqtt_topic=x"},
	{`/api/publish/`, "queue=x"},
}

// sampleArguments are the values of path parameters, by what precedes them or by their name. The others are x.
var sampleArguments = [][2]string{
	{`(-limits/[^/]+/){name}`, "${1}max-connections"},
	{`/nodes/{node}$|/nodes/{node}(/memory)`, "/nodes/trivium@1$1"},
	{`{(node|group|within|port)}`, "1"},
	{`{unit}`, "days"},
	{`{protocol}`, "amqp"},
	{`{profile}`, "goroutine"},
	{`{\w+}`, "x"},
}

func firstMatch(table [][2]string, route string) string {
	for _, row := range table {
		if regexp.MustCompile(row[0]).MatchString(route) {
			return row[1]
		}
	}
	return ""
}

// sampleRequest returns a request for a route such as "GET /api/queues/{vhost}", about the objects of sampleObjects.
func sampleRequest(route, tenant string) (method, path, query, body string) {
	method, path, _ = strings.Cut(route, " ")
	path = strings.ReplaceAll(path, "{vhost}", tenant)
	for _, argument := range sampleArguments {
		path = regexp.MustCompile(argument[0]).ReplaceAllString(path, argument[1])
	}
	return method, path, firstMatch(sampleQueries, route), strings.ReplaceAll(firstMatch(sampleBodies, route), "TENANT", tenant)
}

// sampleObjects returns definitions with recordedUsers, whose password is "secret", and with objects named x in
// the tenants "own" and "foreign".
func sampleObjects() string {
	sum := sha256.Sum256([]byte("saltsecret"))
	hash := base64.StdEncoding.EncodeToString(append([]byte("salt"), sum[:]...))
	sections := map[string][]json.RawMessage{}
	add := func(section, format string, args ...any) {
		sections[section] = append(sections[section], fmt.Appendf(nil, format, args...))
	}

	const everything = `{"vhost":%q,"user":%q,"configure":".*","write":".*","read":".*"}`
	for _, user := range recordedUsers[1:] {
		add("users", `{"name":%q,"password_hash":%q,"tags":%q}`, user, hash, strings.TrimPrefix(user, "untagged"))
		add("permissions", everything, "own", user)
	}
	add("users", `{"name":"x","password_hash":%q,"tags":""}`, hash)
	add("roles", `{"name":"x","permissions":[{"vhost":"own","mqtt":[{"effect":"allow","access":"read","filter":"#"}]}]}`)

	for _, tenant := range []string{"own", "foreign"} {
		add("vhosts", `{"name":%q}`, tenant)
		add("permissions", everything, tenant, "x")
		add("permissions", everything, tenant, "guest")
		add("topic_permissions", `{"vhost":%q,"user":"x","exchange":"x","write":".*","read":".*"}`, tenant)
		add("mqtt_permissions", `{"vhost":%q,"user":"x","rules":[{"effect":"allow","access":"read","filter":"#"}]}`, tenant)
		for _, queue := range []string{"x", "from", "to"} {
			add("queues", `{"vhost":%q,"name":%q,"durable":true}`, tenant, queue)
		}
		add("topics", `{"vhost":%q,"name":"events"}`, tenant)
		add("exchanges", `{"vhost":%q,"name":"x","type":"topic","durable":true}`, tenant)
		add("exchange_logs", `{"vhost":%q,"exchange":"x","topic":"events","user":"guest"}`, tenant)
		add("bindings", `{"vhost":%q,"source":"x","destination":"x","destination_type":"queue","routing_key":"x"}`, tenant)
		add("bindings", `{"vhost":%q,"source":"x","destination":"x","destination_type":"exchange","routing_key":"x"}`, tenant)
		add("routes", `{"vhost":%q,"name":"x","topic":"events","template":"out","user":"guest"}`, tenant)

		const policy = `"pattern":"^none$","apply-to":"queues","definition":{"max-length":5}`
		add("policies", `{"vhost":%q,"name":"x",`+policy+`}`, tenant)
		add("parameters", `{"vhost":%q,"name":"x","component":"operator_policy","value":{`+policy+`}}`, tenant)
		add("parameters", `{"vhost":%q,"name":"x","component":"shovel","user":"guest","value":
			{"src-uri":"amqp:///%[1]s","src-queue":"from","dest-uri":"amqp:///%[1]s","dest-queue":"to"}}`, tenant)
	}

	text, _ := json.Marshal(sections) // the test fails on the import otherwise
	return string(text)
}

// recordRow holds the statuses of one operation in one tenant, for each of recordedUsers.
type recordRow struct {
	route, tenant string
	action        string // as in the audit log
	statuses      []int
}

// auditTrail holds the entries of an audit log by user and action.
type auditTrail map[[2]string][]map[string]any

func readAuditTrail(t *testing.T, file string) auditTrail {
	text, err := os.ReadFile(file)
	harness.Must(t, err)

	trail := auditTrail{}
	for line := range strings.Lines(string(text)) {
		var entry map[string]any
		harness.Must(t, json.Unmarshal([]byte(line), &entry))

		action := fmt.Sprint(entry["action"])
		if action == "user.export_hashes" {
			action = fmt.Sprint("GET ", entry["path"])
		}
		key := [2]string{fmt.Sprint(entry["user"]), action}
		trail[key] = append(trail[key], entry)
	}
	return trail
}

// format returns the row's line of the record.
func (r *recordRow) format(trail auditTrail) string {
	line := fmt.Sprintf("%-72s %-8s", r.route, r.tenant)
	details := map[string]any{}
	for i, user := range recordedUsers {
		cell := fmt.Sprint(r.statuses[i])
		for _, entry := range trail[[2]string{user, r.action}] {
			cell += fmt.Sprintf("%.1s", entry["event"])
			maps.Copy(details, entry)
		}
		line += fmt.Sprintf(" %-5s", cell)
	}

	for _, common := range []string{"time", "node", "event", "action", "ok", "user", "peer", "protocol", "status"} {
		delete(details, common)
	}
	return strings.TrimSpace(line + " " + strings.Join(slices.Sorted(maps.Keys(details)), ","))
}

func recordedLines(t *testing.T) []string {
	text, err := os.ReadFile(recordFile)
	harness.Must(t, err)
	return strings.Split(strings.TrimSpace(strings.TrimPrefix(string(text), recordHeading)), "\n")
}

// routesWithLogin returns the operations that need a login, ordered by path. An operation with an optional segment
// has two routes.
func routesWithLogin() iter.Seq2[string, *api.Declaration] {
	byPath := map[string]*api.Declaration{}
	for _, op := range api.Declarations() {
		for _, path := range op.Paths() {
			byPath[path+" "+op.Method()] = op
		}
	}

	return func(yield func(string, *api.Declaration) bool) {
		for _, key := range slices.Sorted(maps.Keys(byPath)) {
			op := byPath[key]
			path, _, _ := strings.Cut(key, " ")
			if op.Role != api.RolePublic && !yield(op.Method()+" "+path, op) {
				return
			}
		}
	}
}

// rowsPerRun is below the number of a user's failed requests from which a run of the broker limits their audit entries.
const rowsPerRun = 50

// TestAccessRecord shows any change of who may call an operation, and of what the audit log says about it.
func TestAccessRecord(t *testing.T) {
	slow.Skip(t)
	auditFile := filepath.Join(t.TempDir(), "audit.log")
	b := harness.StartAlone(t, "--audit-output", auditFile, "--audit-events", "change,export,browse")
	objects := sampleObjects()
	b.API().Must(t, "POST", "definitions", objects)

	var rows []recordRow
	for route := range routesWithLogin() {
		tenants := []string{""}
		if strings.Contains(route, "{vhost}") {
			tenants = []string{"own", "foreign"}
		}

		for _, tenant := range tenants {
			method, path, query, body := sampleRequest(route, tenant)
			row := recordRow{route: route, tenant: tenant, action: method + " " + path}
			for _, user := range recordedUsers {
				status, _ := b.API().As(user, "secret").Call(t, method, path+"?"+query, body)
				row.statuses = append(row.statuses, status)
				if method == http.MethodDelete || strings.HasSuffix(path, "delete") || strings.HasSuffix(path, "remove") {
					restoreObjects(t, b.API(), status, objects)
				}
			}

			rows = append(rows, row)
			if len(rows)%rowsPerRun == 0 {
				b.Stop()
				b.Run()
			}
		}
	}

	b.Stop() // flushes the audit log
	trail := readAuditTrail(t, auditFile)
	var got []string
	for _, row := range rows {
		got = append(got, row.format(trail))
	}
	if *updateRecord {
		harness.Must(t, os.WriteFile(recordFile, []byte(recordHeading+strings.Join(got, "\n")+"\n"), 0o644))
	}

	want := recordedLines(t)
	for _, line := range got {
		if !slices.Contains(want, line) {
			t.Errorf("got a line that %s lacks:\n%s", recordFile, line)
		}
	}

	for _, line := range want {
		if !slices.Contains(got, line) {
			t.Errorf("want this line of %s:\n%s", recordFile, line)
		}
	}
}

// restoreObjects imports objects again if a deletion has succeeded.
func restoreObjects(t *testing.T, guest harness.API, status int, objects string) {
	if status < http.StatusMultipleChoices {
		guest.Must(t, "POST", "definitions", objects)
	}
}
