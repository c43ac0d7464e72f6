// Package setup tests the first steps of an installation: the files of `trivium config init`, the administrator's
// password, and the settings that take over the clients of another broker.
package setup

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// site runs the folders of `trivium config init` on free ports. Node N has the address 127.0.0.N.
type site struct {
	t     *testing.T
	dir   string
	ports map[string]string // by standard port, both with their colon
	nodes map[int]*harness.Process
}

func newSite(t *testing.T) *site {
	slow.Skip(t)
	l, err := net.Listen("tcp", "127.0.0.2:0")
	if err != nil {
		t.Skipf("needs a second loopback address: %v", err)
	}
	harness.Must(t, l.Close())

	s := &site{t: t, dir: t.TempDir(), ports: map[string]string{}, nodes: map[int]*harness.Process{}}
	for _, standard := range []string{":5671", ":8883", ":9093", ":15671", ":7420"} {
		_, free, _ := net.SplitHostPort(ports.Address(t))
		s.ports[standard] = ":" + free
	}
	return s
}

func (s *site) path(n int, name string) string {
	return filepath.Join(s.dir, fmt.Sprint("node", n), name)
}

// add writes the folders of nodes. The node standbyID becomes a standby.
func (s *site) add(nodes ...int) {
	args := []string{"config", "init", "--out", s.dir}
	for _, n := range nodes {
		if n == standbyID {
			args = append(args, "--standby")
		}
		args = append(args, fmt.Sprintf("%d=127.0.0.%[1]d", n))
	}
	harness.ExpectOutput(s.t, 0, args)
	s.configure(nodes...)
}

// configure gives the folders of nodes a copy of their configuration with the test's paths and ports.
func (s *site) configure(nodes ...int) {
	for _, n := range nodes {
		pairs := []string{"/etc/trivium", s.path(n, ""), "/var/lib/trivium", s.path(n, "data")}
		for standard, free := range s.ports {
			pairs = append(pairs, standard, free)
		}
		text, err := os.ReadFile(s.path(n, "trivium.yaml"))
		harness.Must(s.t, err)
		s.write(s.path(n, "local.yaml"), strings.NewReplacer(pairs...).Replace(string(text)))
	}
}

func (s *site) write(file, text string) { harness.Must(s.t, os.WriteFile(file, []byte(text), 0o600)) }

// start starts or restarts a node.
func (s *site) start(n int, flags ...string) { s.startUntil(n, "startup complete", flags...) }

// startUntil starts or restarts a node, and waits until it has logged a text.
func (s *site) startUntil(n int, text string, flags ...string) {
	if p := s.nodes[n]; p != nil {
		p.Kill()
	}
	p := &harness.Process{Argv: append([]string{harness.Binary(s.t), "serve", "--config", s.path(n, "local.yaml")}, flags...)}
	p.Ready = func() bool { return strings.Contains(p.Output(), text) }
	p.KillOnCleanup(s.t)
	s.nodes[n] = p
	harness.Must(s.t, p.Start())
}

// await repeats a command at a node, with the password in the site's directory, until it succeeds and prints want.
func (s *site) await(n int, want string, args ...string) {
	s.t.Helper()
	s.awaitExit(n, 0, want, args...)
}

// awaitExit is await for a command that must end with the given exit code.
func (s *site) awaitExit(n, wantCode int, want string, args ...string) {
	s.t.Helper()
	args = append(args, "--url", fmt.Sprint("https://127.0.0.", n, s.ports[":15671"]), "--ca-file", s.dir+"/ca.pem")
	if args[0] != "health" {
		args = append(args, "--user", "admin", "--password-file", s.dir+"/admin-password")
	}

	wait.NoError(wait.Within(s.t, 4*harness.Timeout), fmt.Sprint(args), func() error {
		if out, code := harness.Command(s.t, 6*harness.Timeout, args...); code != wantCode || !strings.Contains(out, want) {
			return fmt.Errorf("got exit code %d and %q, want %d and %q", code, out, wantCode, want)
		}
		return nil
	})
}

// grow starts one node with the queue "kept", and then adds two.
func (s *site) grow() {
	s.add(1)
	s.start(1)
	s.await(1, "No problems", "status")
	s.await(1, "", "queue", "create", "kept")

	s.add(2, 3)
	s.start(2)
	s.await(1, "two members", "status")
	s.start(3)
	s.await(1, "", "cluster", "status", "--wait")
}

// replace removes a node at another one, and starts it again with the same files and no data.
func (s *site) replace(n, at int) {
	s.nodes[n].Kill()
	harness.Must(s.t, os.RemoveAll(s.path(n, "data")))
	s.await(at, "", "cluster", "remove", fmt.Sprint(n))
	s.await(at, fmt.Sprint("cluster.join: 127.0.0.", n), "status")

	s.start(n)
	s.await(n, "ok", "health")
}

func TestFirstNodeOfAGrownClusterIsReplacedWithoutASecondCluster(t *testing.T) {
	s := newSite(t)
	s.grow()

	s.replace(1, 2)

	s.await(1, "kept", "queue", "list")
}

func TestOnlyANewPasswordResetsTheAdministratorOfACluster(t *testing.T) {
	const warning = "did not apply admin.password"
	s := newSite(t)
	s.grow()
	wantPassword := func(n int, password string) {
		t.Helper()
		s.write(s.dir+"/admin-password", password)
		s.await(n, "ok", "health")
		s.await(n, "", "cluster", "status", "--wait")
	}

	// The first start with the new password has no quorum, so the second must still apply it.
	s.nodes[1].Kill()
	s.nodes[3].Kill()
	s.write(s.path(2, "admin-password"), "second")
	s.start(2)
	s.start(2)
	s.start(3)
	s.await(2, "ok", "health")
	s.start(1)
	wantPassword(1, "second")
	wait.Contains(t, "the log of a node with the old password", warning, s.nodes[1].Output)

	s.await(1, "change that setting too", "user", "password", "admin", "third")
	s.start(2)
	wantPassword(2, "third")

	// A file that is updated and then superseded before the node's next start must not take effect.
	s.await(1, "", "user", "password", "admin", "leaked")
	wantPassword(1, "leaked")
	s.write(s.path(2, "admin-password"), "leaked")
	s.await(1, "", "user", "password", "admin", "third")
	s.start(2)
	wantPassword(2, "third")

	s.replace(3, 2)
	wantPassword(3, "third")
	wait.Contains(t, "the log of a new node with the old password", warning, s.nodes[3].Output)
}

func TestIntendedSizeLastsUntilARestoreOrAJoin(t *testing.T) {
	const warning = "too few nodes"
	s := newSite(t)
	s.add(1)
	s.start(1)
	s.add(2, 3)
	join := fmt.Sprintf("--join=127.0.0.1%s,127.0.0.2%[1]s,127.0.0.3%[1]s", s.ports[":7420"])
	shrink := func() {
		s.await(1, warning, "status")
		s.await(1, "", "cluster", "shrink", "1")
		s.await(1, "No problems", "status")
	}
	s.start(1, join)
	shrink()

	s.await(1, "", "backup", "--file", s.dir+"/backup.tar")
	s.nodes[1].Kill()
	harness.Must(t, os.RemoveAll(s.path(1, "data")))
	harness.ExpectOutput(t, 0, []string{"restore", "--config", s.path(1, "local.yaml"), "--from", s.dir + "/backup.tar"})
	s.start(1, join)
	shrink()

	s.start(2)
	s.nodes[2].ExpectExit()
	s.await(1, "", "cluster", "remove", "2")
	s.await(1, warning, "status")
}

func TestRefusalOfADataDirectorySaysWhatToDo(t *testing.T) {
	b := harness.StartAlone(t)
	b.Stop()

	args := append(strings.Fields("serve --node-id 2 --mqtt off --kafka off --http off"), "--amqp", b.AMQP, "--data", b.Dir)
	harness.ExpectOutput(t, 2, args, "correct node.id", b.Dir+" aside", "loses the messages")
}
