package harness

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// Java returns the command line that runs a main class of a project in integration/peers/java, which
// install.sh in that directory must have compiled.
func Java(t testing.TB, project string, options []string, classAndArgs ...string) []string {
	t.Helper()
	root, err := moduleRoot()
	Must(t, err)
	classpath, err := os.ReadFile(filepath.Join(root, "integration", "peers", "java", project, "target", "classpath"))
	if err != nil {
		t.Fatalf("run `sh integration/peers/java/install.sh %s` first: %v", project, err)
	}
	return slices.Concat([]string{"java", "-cp", strings.TrimSpace(string(classpath))}, options, classAndArgs)
}

// KafkaTools runs Kafka's command-line tools, and the other main classes of integration/peers/java/kafka,
// one at a time in one JVM.
type KafkaTools struct {
	input  io.Writer
	output *bufio.Scanner
	kill   func() error
}

// toolTimeout bounds one command of KafkaTools.
const toolTimeout = 5 * time.Minute

// StartKafkaTools starts a JVM with the options, and ends it with the test.
func StartKafkaTools(t testing.TB, options ...string) *KafkaTools {
	t.Helper()
	cmd := ClientCommand(t.Context(), t, Java(t, "kafka", options, "ToolRunner")...)
	cmd.Stderr = os.Stderr
	input, err := cmd.StdinPipe()
	Must(t, err)
	output, err := cmd.StdoutPipe()
	Must(t, err)
	Must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the context kills it
	return &KafkaTools{input: input, output: bufio.NewScanner(output), kill: cmd.Process.Kill}
}

// Run runs a main class and returns all its output. It fails the test unless the exit status is 0.
func (k *KafkaTools) Run(t testing.TB, classAndArgs ...string) string {
	t.Helper()
	defer time.AfterFunc(toolTimeout, func() { _ = k.kill() }).Stop()
	_, err := fmt.Fprintln(k.input, strings.Join(classAndArgs, "\t"))
	Must(t, err)
	var output strings.Builder
	for k.output.Scan() {
		line := k.output.Text()
		if line == "exit status 0" {
			return output.String()
		}
		fmt.Fprintln(&output, line)
		if strings.HasPrefix(line, "exit status ") {
			break
		}
	}
	t.Fatalf("%s failed:\n%s", strings.Join(classAndArgs, " "), &output)
	return ""
}
