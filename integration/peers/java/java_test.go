// Package java tests Trivium with Java programs: Apache Kafka's client, tools, Streams and Connect, and
// a Spring Boot application. Each folder is a Maven project that install.sh compiles. The tests run
// only with -java, which `make test-java` passes.
package java

import (
	"flag"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var enabled = flag.Bool("java", false, "run the tests; install.sh must have compiled the projects")

// patience bounds a wait that includes the start of a JVM or a failover.
const patience = 3 * time.Minute

func needJava(t *testing.T) {
	if !*enabled {
		t.Skip("needs Java; make test-java runs it")
	}
}

// start runs a main class of a project until the test ends.
func start(t *testing.T, project string, classAndArgs ...string) *harness.Process {
	p := &harness.Process{Argv: harness.Java(t, project, harness.SmallJVM, classAndArgs...), Ready: func() bool { return true }}
	p.Env = append(os.Environ(), "ROCKSDB_SHAREDLIB_DIR="+t.TempDir()) // a killed JVM leaves the unpacked library behind
	p.KillOnCleanup(t)
	harness.Must(t, p.Start())
	return p
}

// waitWhileRunning is like wait.For, but fails at once if the process ends.
func waitWhileRunning(t *testing.T, p *harness.Process, what string, cond func() bool) {
	t.Helper()
	wait.For(wait.Within(t, patience), what, func() bool {
		select {
		case <-p.Ended():
			t.Fatalf("the Java process ended before %s", what)
		default:
		}
		return cond()
	})
}

func read(t *testing.T, path string) string {
	text, err := os.ReadFile(path)
	harness.Must(t, err)
	return string(text)
}

// squeeze replaces each run of white space with one space.
func squeeze(text string) string { return strings.Join(strings.Fields(text), " ") }
