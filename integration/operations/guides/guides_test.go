// Package guides follows the documentation on one node with one data directory: the README,
// the getting started page, and the numbered guides of docs/README.md, in that order.
//
// The fenced blocks of a guide run in order, in the node's working directory:
//
//   - An sh block runs under bash -e. Background jobs are killed when the guide ends.
//   - A python block whose first line is "# NAME.py" is saved under that name. Any other
//     python block is run. A go or js block whose first line is a comment with a file name is saved too.
//   - A text block is the expected output of the block before it. Each of its lines must be
//     a line of the output, in order. Runs of spaces are equal, and "..." matches any text.
//   - A yaml block whose first line is "# trivium.yaml" is merged into that file. The node is
//     then restarted, and the following blocks get a new shell.
//   - A yaml block whose first line is "# node1.yaml" or an absolute path is saved under that name.
//   - Other blocks are ignored, and so are indented ones outside the first two pages.
//
// The default ports are replaced by the node's, and https://login.example.com by the URL of an
// identity provider. The trivium command and the Mosquitto clients need no address.
//
// The tutorial and the deployment guides start nodes of their own; see own_nodes_test.go.
package guides

import (
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/s3server"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

const configFile = "trivium.yaml"

var (
	numberedGuide     = regexp.MustCompile(`(?m)^\d+\. \[.*?\]\((guides/.+?\.md)\)`)
	quickStartCommand = regexp.MustCompile(`(?m)^    bin/(trivium .+ .+)$`)
)

func TestIndexListsEveryGuide(t *testing.T) {
	index := read(t, "../../../docs/README.md")
	files, err := filepath.Glob("../../../docs/guides/*.md")
	harness.Must(t, err)
	for _, file := range files {
		if link := "(guides/" + filepath.Base(file) + ")"; !strings.Contains(index, link) {
			t.Errorf("docs/README.md has no link %s", link)
		}
	}
}

func TestGuidesWorkInOrderOnOneNode(t *testing.T) {
	slow.Skip(t)
	harness.NeedProgram(t, "bash", "curl", "openssl", "kcat", "mosquitto",
		"mosquitto_passwd", "mosquitto_pub", "mosquitto_sub", "mosquitto_rr")

	for _, module := range []string{"pika", "paho.mqtt", "confluent_kafka", "flask"} {
		harness.NeedPython(t, module)
	}
	root, err := filepath.Abs("../../..")
	harness.Must(t, err)
	guides := numberedGuide.FindAllStringSubmatch(read(t, root, "docs/README.md"), -1)

	if len(guides) == 0 {
		t.Fatal("docs/README.md has no numbered guides")
	}

	s3 := s3server.Start(t)
	n := startNode(t)
	n.s3 = s3

	// TestQuickStarts in integration/operations/pubsub checks the output of these two pages.
	for _, page := range []string{"README.md", "docs/getting-started.md"} {
		var steps []step
		for _, command := range quickStartCommand.FindAllStringSubmatch(read(t, root, page), -1) {
			steps = append(steps, step{script: command[1] + "\n"})
		}
		n.run(t, steps)
	}

	for _, guide := range guides {
		passed := t.Run(filepath.Base(guide[1]), func(t *testing.T) {
			n.follow(t, read(t, root, "docs", guide[1]))
		})
		if !passed {
			return // later guides may depend on this one
		}
	}
}

func TestEMQXGuideKeepsDevicesApart(t *testing.T) {
	slow.Skip(t)
	harness.NeedProgram(t, "bash", harness.Python, "mosquitto_pub", "mosquitto_sub")
	page := read(t, "../../../docs/guides/migrate-from-emqx.md")

	startNode(t).follow(t, page)
}

func TestRepairGuide(t *testing.T) {
	slow.Skip(t)
	harness.NeedProgram(t, "bash", "jq")
	harness.NeedPython(t, "pika")
	page := read(t, "../../../docs/guides/repair.md")

	startNode(t).follow(t, page)
}

// Each section of the guide runs on a new node, after the commands of the introduction.
func TestExampleOfEachLanguage(t *testing.T) {
	slow.Skip(t)
	for _, module := range []string{"pika", "paho.mqtt", "confluent_kafka"} {
		harness.NeedPython(t, module)
	}
	for _, pkg := range []string{"amqplib", "mqtt", "kafkajs"} {
		harness.NeedNode(t, pkg)
	}
	root, err := filepath.Abs("../../..")
	harness.Must(t, err)
	t.Setenv("NODE_PATH", filepath.Join(root, "integration/support/clients/node_modules"))
	sections := strings.Split(read(t, root, "docs/guides/languages.md"), "\n## ")
	for _, section := range sections[1:] {
		language, _, _ := strings.Cut(section, "\n")
		t.Run(language, func(t *testing.T) {
			n := startNode(t)
			for _, file := range []string{"go.mod", "go.sum"} { // the Go libraries have the versions that Trivium uses
				harness.Must(t, os.WriteFile(file, []byte(read(t, root, file)), 0o600))
			}
			if language == "Connect with TLS" {
				section = n.addTLS(t).Replace(section)
			}
			n.follow(t, sections[0]+section)
		})
	}
}

// addTLS restarts the node with TLS listeners, and writes the CA of `trivium config init` to ca.pem. The result
// replaces the name and the ports of a secure node by those listeners.
func (n *node) addTLS(t *testing.T) *strings.Replacer {
	harness.ExpectOutput(t, 0, []string{"config", "init", "--out", ".", "1=localhost"})
	amqp, kafka := ports.Address(t), ports.Address(t)
	n.configure(t, fmt.Sprintf(`
tls: {cert: node1/1.pem, key: node1/1-key.pem}
amqp: {tls_listen: %q}
mqtt: {tls_listen: %q}
kafka: {tls_listen: %q, tls_advertise: "localhost:%s"}`, amqp, n.ports["8883"], kafka, port(kafka)))

	return strings.NewReplacer("mq1.example.com", "localhost", "5671", port(amqp), "9093", port(kafka))
}

func read(t *testing.T, path ...string) string {
	text, err := os.ReadFile(filepath.Join(path...))
	harness.Must(t, err)
	return string(text)
}

// A node is the broker on which the guides run, with the services that they need.
type node struct {
	*harness.Broker
	binary   string
	s3       *s3server.Server
	provider *harness.Provider
	ports    map[string]string         // the address that replaces each port of the guides
	settings map[string]map[string]any // the content of configFile, by section and key
}

// startNode starts a node in an empty directory, which becomes the test's working directory.
func startNode(t *testing.T) *node {
	n := &node{
		binary:   harness.Binary(t),
		provider: harness.NewProvider(t),
		settings: map[string]map[string]any{},
	}

	n.provider.Start()
	t.Chdir(t.TempDir())
	n.Broker = harness.StartBinary(t, n.binary)
	n.AddArgs("--config", configFile) // each restart follows a change of the file
	n.ports = map[string]string{
		"5672":  n.AMQP,
		"1883":  n.MQTT,
		"9092":  n.Kafka,
		"15672": n.HTTP,
		"8883":  ports.Address(t),
		"8000":  ports.Address(t),
		"5681":  ports.Address(t),
		"15681": ports.Address(t),
	}
	return n
}

// follow runs the blocks of a guide.
func (n *node) follow(t *testing.T, page string) {
	page = defaultPort.ReplaceAllStringFunc(page, func(p string) string { return port(n.ports[p]) })
	page = strings.ReplaceAll(page, "https://login.example.com", n.provider.URL)
	settings := settingsBlock.FindAllStringSubmatch(page, -1)
	for i, part := range settingsBlock.Split(page, -1) {
		n.run(t, parse(part))
		if i < len(settings) {
			n.configure(t, settings[i][1])
		}
	}
}

// configure merges settings into the configuration file, and restarts the node.
func (n *node) configure(t *testing.T, settings string) {
	var sections map[string]map[string]any
	harness.Must(t, yaml.Unmarshal([]byte(settings), &sections))
	if store := sections["object_store"]; store != nil {
		store["endpoint"] = n.s3.Endpoint
		delete(store, "region")
	}

	for name, section := range sections {
		if n.settings[name] == nil {
			n.settings[name] = map[string]any{}
		}
		maps.Copy(n.settings[name], section)
	}

	text, err := yaml.Marshal(n.settings)
	harness.Must(t, err)
	harness.Must(t, os.WriteFile(configFile, text, 0o600))
	if code := n.Stop(); code != 0 {
		t.Fatalf("the node exited with code %d, want 0", code)
	}
	n.Run()
}

// A step is one block of commands and its expected output.
type step struct{ script, want string }

var (
	fencedBlock   = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```$")
	settingsBlock = regexp.MustCompile("(?ms)^```yaml\n# trivium.yaml\n(.*?)^```$")
	pythonFile    = regexp.MustCompile(`^# (\w+\.py)\n`)
	sourceFile    = regexp.MustCompile(`^// (\w+\.(?:go|js))\n`)
	nodeFile      = regexp.MustCompile(`^# (node\d\.yaml|/\S+\.yaml)\n`)
	defaultPort   = regexp.MustCompile(`\b(5672|1883|8883|9092|15672|8000|5681|15681)\b`)
)

func parse(page string) (steps []step) {
	for _, block := range fencedBlock.FindAllStringSubmatch(page, -1) {
		switch language, body := block[1], block[2]; {
		case language == "sh":
			steps = append(steps, step{script: body})
		case language == "python":
			command := "python3 -"
			if name := pythonFile.FindStringSubmatch(body); name != nil {
				command = "cat >" + name[1]
			}
			steps = append(steps, step{script: command + " <<'END_OF_BLOCK'\n" + body + "END_OF_BLOCK\n"})
		case sourceFile.MatchString(body):
			steps = append(steps, step{
				script: "cat >" + sourceFile.FindStringSubmatch(body)[1] + " <<'END_OF_BLOCK'\n" + body + "END_OF_BLOCK\n",
			})
		case language == "yaml" && nodeFile.MatchString(body):
			steps = append(steps, step{
				script: "cat >" + nodeFile.FindStringSubmatch(body)[1] + " <<'END_OF_BLOCK'\n" + body + "END_OF_BLOCK\n",
			})
		case language == "text" && len(steps) > 0:
			steps[len(steps)-1].want += body
		}
	}
	return steps
}

func port(address string) string {
	_, p, _ := net.SplitHostPort(address)
	return p
}

// triviumWrapper adds the broker's address to trivium pub and sub.
const triviumWrapper = `case "$1" in pub|sub)
	case " $* " in
	*" -p mqtt "*|*" --protocol mqtt "*) server=%s ;;
	*" -p kafka "*|*" --protocol kafka "*) server=%s ;;
	*) server=%s ;;
	esac
	verb=$1; shift; set -- "$verb" --server "$server" "$@" ;;
esac
exec %q "$@"`

// wrappers returns a directory of commands that connect to the broker by default.
func (n *node) wrappers(t *testing.T) string {
	scripts := map[string]string{
		"trivium": fmt.Sprintf(triviumWrapper, n.MQTT, n.Kafka, n.AMQP, n.binary),
		"pgrep":   fmt.Sprint("echo ", n.PID()), // other tests run brokers too
		"python3": "exec " + harness.Python + ` "$@"`,
	}
	for _, name := range []string{"mosquitto_pub", "mosquitto_sub", "mosquitto_rr"} {
		if path, err := exec.LookPath(name); err == nil {
			scripts[name] = fmt.Sprintf(`exec %q -p %s "$@"`, path, port(n.MQTT))
		}
	}
	return writeCommands(t, scripts)
}

// writeCommands returns a directory with one shell script for each name.
func writeCommands(t *testing.T, scripts map[string]string) string {
	dir := t.TempDir()

	// A concurrent fork would inherit the open file and make its execution fail with ETXTBSY.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	for name, script := range scripts {
		harness.Must(t, os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o755))
	}
	return dir
}

// run runs steps in a shell whose commands connect to the node.
func (n *node) run(t *testing.T, steps []step) {
	runSteps(t, steps, 6*harness.Timeout, "PATH="+n.wrappers(t)+":"+os.Getenv("PATH"), "TRIVIUM_URL=http://"+n.HTTP)
}

// runSteps runs steps in one shell with further environment variables, and checks their output.
func runSteps(t *testing.T, steps []step, limit time.Duration, env ...string) {
	logs := t.TempDir()
	logOf := func(i int) string { return filepath.Join(logs, fmt.Sprint(i)) }
	var script strings.Builder
	for i, s := range steps {
		fmt.Fprintf(&script, "exec >%q 2>&1\n%s", logOf(i), s.script)
	}
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-e", "-c", script.String())
	cmd.Env = append(os.Environ(), env...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	harness.Must(t, cmd.Start())
	failure := cmd.Wait()
	_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // background jobs

	for i, s := range steps {
		output, _ := os.ReadFile(logOf(i))
		if _, err := os.Stat(logOf(i + 1)); err != nil && failure != nil {
			t.Fatalf("block failed: %v\n%s\noutput:\n%s", failure, s.script, output)
		}
		if !matches(string(output), s.want) {
			t.Errorf("output of\n%s\ngot:\n%s\nwant:\n%s", s.script, output, s.want)
		}
	}
}

// matches reports whether the lines of want occur in output, in order.
func matches(output, want string) bool {
	normalize := func(line string) string { return strings.Join(strings.Fields(line), " ") }
	var missing []*regexp.Regexp
	for line := range strings.Lines(want) {
		line = normalize(line)
		if line != "" {
			missing = append(missing, regexp.MustCompile("^"+strings.ReplaceAll(regexp.QuoteMeta(line), `\.\.\.`, ".*")+"$"))
		}
	}

	for line := range strings.Lines(output) {
		if len(missing) > 0 && missing[0].MatchString(normalize(line)) {
			missing = missing[1:]
		}
	}
	return len(missing) == 0
}
