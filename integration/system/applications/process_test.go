package applications

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// process is an application that has been started.
type process struct {
	application
	harness.Process

	site          *site
	confirmedJobs *journal
}

// startProcess starts an application and sends it jobs, until the test ends.
func startProcess(s *site, a application) *process {
	confirmedJobs := sendJobs(s, a)
	p := newProcess(s, a)
	p.confirmedJobs = confirmedJobs
	harness.Must(s.t, p.Start())
	return p
}

// newProcess prepares an application, which the end of the test kills. TEST_LOGS keeps its output.
func newProcess(s *site, a application) *process {
	t := s.t
	logs := filepath.Join(cmp.Or(os.Getenv("TEST_LOGS"), t.TempDir()), strings.ReplaceAll(t.Name(), "/", "_"))
	harness.Must(t, os.MkdirAll(logs, 0o755))

	p := &process{application: a, site: s}
	p.Logs = filepath.Join(logs, a.name+".log")
	harness.Must(t, os.WriteFile(p.Logs, nil, 0o644))

	addresses := s.addresses(a)
	if a.bridge != "" {
		addresses = []string{p.startBridge(addresses[0])}
	}
	p.Argv = p.commandLine()
	p.Env = p.environment(addresses)
	p.Ready = func() bool { return true }
	t.Cleanup(p.Kill)
	return p
}

func (p *process) commandLine() []string {
	words := strings.Fields(p.command)
	if words[0] == goWorker {
		return []string{os.Args[0], goWorker}
	}
	if class, ok := strings.CutSuffix(words[0], ".java"); ok {
		jvm := slices.Concat(harness.SmallJVM, []string{"-Xms16m"})
		return append(harness.Java(p.site.t, "applications", jvm, "example."+class), words[1:]...)
	}

	interpreters := map[string]string{".py": harness.Python, ".js": "node", ".sh": "sh"}
	script := filepath.Join("..", "..", "support", "clients", "applications", words[0])
	return append([]string{interpreters[filepath.Ext(script)], script}, words[1:]...)
}

func (p *process) environment(addresses []string) []string {
	s := p.site
	host, port, err := net.SplitHostPort(addresses[0])
	harness.Must(s.t, err)
	var urls []string
	for _, address := range addresses {
		urls = append(urls, amqpURL(s.user, address))
	}

	return append(os.Environ(),
		"NAME="+p.name,
		"HOST="+host,
		"PORT="+port,
		"ADDRESSES="+strings.Join(addresses, ","),
		"AMQP_URLS="+strings.Join(urls, ","),
		"LOGIN="+s.user,
		"PASSWORD="+harness.ClusterPassword,
		fmt.Sprint("LOGIN_SERVICE=", s.user == serviceUser),
		fmt.Sprint("MAX_QOS=", s.maxQoS),
		"PYTHONUNBUFFERED=1",
	)
}

// startBridge starts a Mosquitto that forwards the application's jobs and reports, and returns its address.
func (p *process) startBridge(remote string) string {
	config := []string{
		"connection " + p.name,
		"address " + remote,
		"remote_username " + p.site.user,
		"remote_password " + harness.ClusterPassword,
		"bridge_protocol_version " + p.bridge,
		"topic jobs/" + p.name + " in 1",
		fmt.Sprint("topic reports/# out ", p.site.maxQoS),
	}
	if onPeer() { // RabbitMQ lacks Mosquitto's extensions for bridges
		config = append(config, "try_private false", "notifications false")
	}
	return harness.StartMosquitto(p.site.t, config...).MQTT
}

var progressLine = regexp.MustCompile(`(received|confirmed) (?:\S+ )?(\d{13})\n?`)

// printed returns the times of the messages that the application has printed as "received" or "confirmed".
func (p *process) printed(verb string) []int64 {
	output, err := os.ReadFile(p.Logs)
	if err != nil {
		p.site.t.Error(err)
	}

	var messages journal
	for line := range strings.Lines(string(output)) {
		if !strings.Contains(line, verb) { // the regular expression is too slow for all the error logs
			continue
		}
		if match := progressLine.FindStringSubmatch(line); match != nil {
			messages.add(p.name + " " + match[2])
		}
	}
	return messages.of(p.name)
}

// diagnostics returns the last lines that the application has printed about other things than its messages.
func (p *process) diagnostics() string {
	lines := slices.Compact(strings.Split(progressLine.ReplaceAllString(p.Output(), ""), "\n"))
	return strings.Join(lines[max(0, len(lines)-12):], "\n")
}

func (p *process) hasExited() bool {
	select {
	case <-p.Ended():
		return true
	default:
		return false
	}
}
