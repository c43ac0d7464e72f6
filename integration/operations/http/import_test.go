package http

import (
	"bufio"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// devices returns definitions of n users with the password "secret", each with permissions and
// a topic permission of its own.
func devices(n int) string {
	sum := sha256.Sum256([]byte("saltsecret"))
	hash := base64.StdEncoding.EncodeToString(append([]byte("salt"), sum[:]...))
	var users, permissions, topics []string
	for i := range n {
		name := fmt.Sprintf("device-%06d", i)
		users = append(users, fmt.Sprintf(
			`{"name":%q,"password_hash":%q,"hashing_algorithm":"rabbit_password_hashing_sha256","tags":["management"],"limits":{"max-connections":2}}`,
			name,
			hash,
		))

		permissions = append(permissions,
			fmt.Sprintf(`{"user":%q,"vhost":"/","configure":"^%[1]s$","write":"^(amq\\.topic|%[1]s)$","read":"^%[1]s$"}`, name))
		topics = append(topics, fmt.Sprintf(
			`{"user":%q,"vhost":"/","exchange":"amq.topic","write":"^%[1]s\\.","read":"^%[1]s\\."}`, name))
	}
	return fmt.Sprintf(`{"users":[%s],"permissions":[%s],"topic_permissions":[%s]}`,
		strings.Join(users, ","), strings.Join(permissions, ","), strings.Join(topics, ","))
}

// importers start a broker and import a file into it.
var importers = []struct {
	name string
	run  func(t testing.TB, file string) *harness.Broker
}{
	{"http", func(t testing.TB, file string) *harness.Broker {
		b := harness.Start(t)
		body, err := os.ReadFile(file)
		harness.Must(t, err)
		b.API().Must(t, "POST", "/api/definitions", string(body))
		return b
	}},
	{"cli", func(t testing.TB, file string) *harness.Broker {
		b := harness.Start(t)
		if out, err := command(t, b.Addresses, "definitions", "import", file).CombinedOutput(); err != nil {
			t.Fatalf("definitions import: %v: %s", err, out)
		}
		return b
	}},
	{"file", func(t testing.TB, file string) *harness.Broker { return harness.Start(t, "--definitions-file", file) }},
}

func writeDevices(t testing.TB, n int) (file string) {
	file = filepath.Join(t.TempDir(), "definitions.json")
	harness.Must(t, os.WriteFile(file, []byte(devices(n)), 0o600))
	return file
}

// wantDevices checks that all n devices exist, and that the last one can log in.
func wantDevices(t testing.TB, at harness.Addresses, n int) {
	t.Helper()
	for _, section := range []string{"users", "permissions", "topic-permissions"} {
		if got := harness.Get[object](t, at.API(),
			"/api/"+section+"?page=1&page_size=1&name=device-")["filtered_count"]; got != float64(n) {
			t.Errorf("got %v %s, want %d", got, section, n)
		}
	}

	last := at.API().As(fmt.Sprintf("device-%06d", n-1), "secret")
	last.Must(t, "PUT", "/api/queues/%2F/"+last.User, "")
	if got := at.API().Must(t, "GET", "/api/user-limits/"+last.User, ""); !strings.Contains(got, `"max-connections":2`) {
		t.Errorf("limits of %s = %s, want max-connections", last.User, got)
	}
}

func TestImportOfManyUsers(t *testing.T) {
	slow.Skip(t)
	const n = 2500
	file := writeDevices(t, n)
	for _, importer := range importers {
		t.Run(importer.name, func(t *testing.T) { wantDevices(t, importer.run(t, file).Addresses, n) })
	}
}

func TestImportOutlivesItsClient(t *testing.T) {
	slow.Skip(t)
	const n = 10_000
	b := harness.Start(t)
	g, file := b.API(), devices(n)
	exists := func(path string) func() bool {
		return func() bool {
			status, _ := g.Call(t, "GET", path, "")
			return status == http.StatusOK
		}
	}

	conn := send(t, g, "POST", "/api/definitions", file, len(file))
	wait.For(wait.Within(t, 4*harness.Timeout), "the import has begun", exists("/api/users/device-000000"))
	conn.Close()
	wait.For(wait.Within(t, 4*harness.Timeout), "the import has ended",
		exists(fmt.Sprintf("/api/permissions/%%2F/device-%06d", n-1)))
	wantDevices(t, b.Addresses, n)
}

// BenchmarkImport starts a broker and imports 100,000 users. Run it with -benchtime 1x.
func BenchmarkImport(b *testing.B) {
	const n = 100_000
	file := writeDevices(b, n)
	for _, importer := range importers {
		b.Run(importer.name, func(b *testing.B) {
			node := importer.run(b, file)
			b.StopTimer()
			_, peak, _ := node.Memory()
			b.ReportMetric(float64(peak>>20), "peak-MiB")
			b.ReportMetric(cpuSeconds(b, node.Addresses), "cpu-s")
			wantDevices(b, node.Addresses, n)
		})
	}
}

// cpuSeconds returns the CPU time that a broker has used.
func cpuSeconds(t testing.TB, at harness.Addresses) float64 {
	for lines := bufio.NewScanner(strings.NewReader(at.API().Must(t, "GET", "/metrics", ""))); lines.Scan(); {
		if value, ok := strings.CutPrefix(lines.Text(), "process_cpu_seconds_total "); ok {
			seconds, err := strconv.ParseFloat(value, 64)
			harness.Must(t, err)
			return seconds
		}
	}
	return 0
}

func TestImportOfManyVHosts(t *testing.T) {
	slow.Skip(t)
	const n = 2500
	var vhosts, queues []string
	for i := range n {
		vhosts = append(vhosts, fmt.Sprintf(`{"name":"tenant-%d"}`, i))
	}
	for _, i := range []int{0, n - 1} {
		queues = append(queues, fmt.Sprintf(`{"name":"q","vhost":"tenant-%d","durable":true}`, i))
	}
	g := harness.Start(t).API()
	g.Must(t, "POST", "/api/definitions",
		fmt.Sprintf(`{"vhosts":[%s],"queues":[%s]}`, strings.Join(vhosts, ","), strings.Join(queues, ",")))

	if got := len(harness.Get[struct{ VHosts []object }](t, g, "/api/definitions").VHosts); got != n+1 {
		t.Errorf("got %d vhosts, want %d", got, n+1)
	}
	g.Must(t, "GET", fmt.Sprintf("/api/queues/tenant-%d/q", n-1), "")
}
