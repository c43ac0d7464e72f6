// Package monitoring tests the shipped Prometheus configuration, alert rules and Grafana
// dashboard with a real Prometheus.
package monitoring

import (
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const deployDir = "../../../cmd/trivium/deploy/monitoring"

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	harness.Must(t, err)
	return string(text)
}

func TestAlertRules(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	harness.NeedProgram(t, "promtool")

	tests := filepath.Join(deployDir, "alerts_test.yml")
	harness.Client(t, 5*time.Minute, "promtool", "test", "rules", tests)
	for _, alert := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(read(t,
		filepath.Join(deployDir, "alerts.yml")), -1) {
		if !strings.Contains(read(t, tests), "alertname: "+alert[1]+"\n") {
			t.Errorf("alert %s has no test", alert[1])
		}
	}
}

// TestPrometheusScrapesLoadedBroker runs Prometheus with the shipped configuration. Every
// dashboard query must return data, and every metric in the alert rules must exist.
func TestPrometheusScrapesLoadedBroker(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	harness.NeedProgram(t, "prometheus")
	ca := harness.NewAuthority(t)

	args := append(s3server.Start(t).Args(), "--tiered-storage-enabled", "--client-ca-crl", ca.Revoke())
	b, _ := harness.StartSecure(t, ca, args...)
	harness.ExpectOutput(t, 0, []string{
		"user", "add", "prometheus", "secret", "--tags", "monitoring", "--url", "http://" + b.HTTP,
	})

	prometheus := startPrometheus(t, b.HTTP)
	load := startLoad(t, b.Addresses)

	queries := dashboardQueries(t)
	queries = append(queries,
		regexp.MustCompile(`\b(trivium|rabbitmq|process)_\w+`).FindAllString(read(t, filepath.Join(deployDir, "alerts.yml")),
			-1)...)
	// This node has no standby. The tests of the standby check its metrics.
	queries = slices.DeleteFunc(queries, func(query string) bool { return strings.HasPrefix(query, "trivium_standby_") })
	var failure error
	defer func() {
		if failure != nil {
			t.Log(failure)
		}
	}()

	wait.For(t, "data for every query", func() bool {
		load()
		for ; len(queries) > 0; queries = queries[1:] {
			failure = hasData(prometheus, queries[0])
			if failure != nil {
				return false
			}
		}
		return true
	})
	checkDocumented(t, b.HTTP)
}

// startPrometheus returns the address of a Prometheus that scrapes target.
func startPrometheus(t *testing.T, target string) string {
	dir := t.TempDir()
	config := strings.NewReplacer("127.0.0.1:15672", target, "15s",
		"1s").Replace(read(t, filepath.Join(deployDir, "prometheus.yml")))
	for name, text := range map[string]string{
		"prometheus.yml":   config,
		"alerts.yml":       read(t, filepath.Join(deployDir, "alerts.yml")),
		"trivium-password": "secret",
	} {
		harness.Must(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}

	address := ports.Address(t)
	p := &harness.Process{
		Argv: []string{
			"prometheus",
			"--config.file=prometheus.yml",
			"--storage.tsdb.path=data",
			"--web.listen-address=" + address,
		},
		WorkDir: dir,
		Ready:   harness.Healthy(address, "/-/ready"),
	}

	p.KillOnCleanup(t)
	harness.Must(t, p.Start())
	return address
}

// startLoad sets up clients of all protocols. Each call of the returned function sends a
// few messages through them.
func startLoad(t *testing.T, at harness.Addresses) func() {
	_, ch := at.DialAMQP(t)
	harness.Declare(t, ch, "readings", "sensors.#")
	_, err := ch.QueueDeclare("alerts", true, false, false, false, amqp.Table{
		"x-dead-letter-exchange":    "",
		"x-dead-letter-routing-key": "readings",
	})
	harness.Must(t, err)
	harness.Must(t, ch.Confirm(false))
	deliveries, err := ch.Consume("readings", "", false, false, false, false, nil)
	harness.Must(t, err)
	device := at.DialMQTT(t, "device")
	harness.WaitToken(t, device.Publish("$SYS/broker/connection/plant/state", 1, true, "0"))
	at.API().Must(t, http.MethodPut, "parameters/shovel/%2F/archive", `{"value": {"src-queue": "alerts", "dest-queue": "archive"}}`)
	analytics := at.DialKafka(t, kgo.ConsumerGroup("analytics"), kgo.ConsumeTopics("readings"), kgo.DisableAutoCommit())
	harness.Declare(t, ch, "orders")
	unfinished := at.DialKafka(t, kgo.TransactionalID("unfinished"), kgo.TransactionTimeout(10*time.Minute))
	harness.Must(t, unfinished.BeginTransaction())
	harness.Must(t, unfinished.ProduceSync(t.Context(), &kgo.Record{Topic: "orders"}).FirstErr())
	return func() {
		harness.WaitToken(t, device.Publish("sensors/kitchen", 1, false, "21.5"))
		harness.Must(t, harness.Receive(t, deliveries).Ack(false))
		harness.PublishConfirmed(t, ch, "amq.direct", "unroutable", amqp.Publishing{})
		records, err := harness.Records(t.Context(), analytics, 1)
		harness.Must(t, err)
		harness.Must(t, analytics.CommitRecords(t.Context(), records...))
	}
}

// dashboardQueries returns the dashboard's queries with its variables filled in.
func dashboardQueries(t *testing.T) (queries []string) {
	var dashboard struct {
		Panels     []struct{ Targets []struct{ Expr string } }
		Templating struct{ List []struct{ Query string } }
	}

	harness.Must(t, json.Unmarshal([]byte(read(t, filepath.Join(deployDir, "dashboard.json"))), &dashboard))
	variables := strings.NewReplacer("$job", "trivium", "$objects_job",
		"trivium-objects", "$vhost", ".*", "$queue", ".*", "$__rate_interval", "1m")
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			queries = append(queries, variables.Replace(target.Expr))
		}
	}

	if len(queries) == 0 {
		t.Fatal("the dashboard has no queries")
	}

	for _, v := range dashboard.Templating.List {
		if m := regexp.MustCompile(`^label_values\((.*), (\w+)\)$`).FindStringSubmatch(v.Query); m != nil {
			queries = append(queries, fmt.Sprintf("count by (%s) (%s)", m[2], variables.Replace(m[1])))
		}
	}
	return queries
}

// hasData returns an error unless query yields at least one number.
func hasData(prometheus, query string) error {
	api := harness.API{URL: "http://" + prometheus}
	resp, err := api.Send(http.MethodGet, "v1/query?query="+url.QueryEscape(query), nil)
	if err != nil {
		return err
	}
	var reply struct {
		Error string
		Data  struct{ Result []struct{ Value [2]any } }
	}

	if err := json.Unmarshal([]byte(resp.Body), &reply); err != nil {
		return err
	}
	for _, series := range reply.Data.Result {
		if v, err := strconv.ParseFloat(fmt.Sprint(series.Value[1]), 64); err == nil && !math.IsNaN(v) {
			return nil
		}
	}
	return fmt.Errorf("no data for %s %s", query, reply.Error)
}

// checkDocumented checks that docs/reference/metrics.md names every per-object metric.
func checkDocumented(t *testing.T, address string) {
	api := harness.API{URL: "http://" + address, User: "prometheus", Password: "secret"}
	page := api.Must(t, http.MethodGet, "/metrics/per-object", nil)
	doc := read(t, "../../../docs/reference/metrics.md")
	for _, m := range regexp.MustCompile(`# TYPE (\w+)`).FindAllStringSubmatch(page, -1) {
		if !strings.Contains(doc, "`"+m[1]+"`") {
			t.Errorf("docs/reference/metrics.md does not describe %s", m[1])
		}
	}
}
