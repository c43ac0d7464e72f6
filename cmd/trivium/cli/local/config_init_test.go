package local

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/cmd/trivium/config"
)

func initConfig(dir, nodes string) (string, error) {
	var out strings.Builder
	cmd := configInitCommand()
	cmd.SetOut(&out)
	cmd.SetErr(io.Discard)
	cmd.SetArgs(append([]string{"--out", dir}, strings.Fields(nodes)...))
	err := cmd.Execute()
	return out.String(), err
}

func mustInitConfig(t *testing.T, dir, nodes string) string {
	t.Helper()
	out, err := initConfig(dir, nodes)
	if err != nil {
		t.Fatalf("config init %s: %v", nodes, err)
	}
	return out
}

// loadFolder loads a node's configuration as if its folder were /etc/trivium. It fails the test even for a warning.
func loadFolder(t *testing.T, folder string) *config.Config {
	t.Helper()
	file := filepath.Join(folder, command.ConfigFileName)
	text, err := os.ReadFile(file)
	if err == nil {
		err = os.WriteFile(file, []byte(strings.ReplaceAll(string(text), command.PackagedDir, folder)), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}

	loaded, err := config.Load(&config.Flags{}, []string{"TRIVIUM_CONFIG=" + file})
	if err != nil {
		t.Fatalf("load %s: %v", file, err)
	}
	return &loaded.Config
}

func TestConfigInitWritesSecureNodes(t *testing.T) {
	dir := t.TempDir()

	out := mustInitConfig(t, dir, "1=mq1.example.com,mq.example.com 2=10.0.0.2") + mustInitConfig(t, dir, "3=fd00::3")

	password, err := config.ReadSecret(filepath.Join(dir, passwordFileName))
	if err != nil || strings.Contains(out, password) {
		t.Fatalf("got error %v and output %q, want a password that is not printed", err, out)
	}
	for id, host := range map[string]string{"1": "mq1.example.com", "2": "10.0.0.2", "3": "[fd00::3]"} {
		folder := filepath.Join(dir, "node"+id)
		c := loadFolder(t, folder)
		if c.Cluster.Advertise != host+":7420" || c.Kafka.TLSAdvertise != host+":9093" {
			t.Errorf("node %s: got %s and %s, want addresses at %s", id, c.Cluster.Advertise, c.Kafka.TLSAdvertise, host)
		}
		if c.Access.Anonymous || c.Admin.Password != password {
			t.Errorf("node %s: got %+v and %+v, want no anonymous clients and the one password", id, c.Access, c.Admin)
		}
		for _, s := range c.Sockets() {
			if !s.Address.Off() && !s.TLS && s.Protocol != "cluster" {
				t.Errorf("%s of node %s: got %s, want off", s.Setting, id, s.Address)
			}
		}

		for _, secret := range []string{id + "-key.pem", passwordFileName, "../" + passwordFileName, "../" + caKeyFileName} {
			if info, err := os.Stat(filepath.Join(folder, secret)); err != nil || info.Mode()&0o077 != 0 {
				t.Errorf("%s of node %s: got %v, %v; want a file for its owner alone", secret, id, info, err)
			}
		}
		if _, err := os.Stat(filepath.Join(folder, caKeyFileName)); err == nil {
			t.Errorf("folder of node %s: got the CA's key, want it outside", id)
		}
	}
}

func TestConfigInitKeepsAStandbyOutOfTheJoinLists(t *testing.T) {
	dir := t.TempDir()
	if _, err := initConfig(dir, "--standby 9=b"); err == nil {
		t.Error("a standby without a cluster: got no error, want one")
	}

	mustInitConfig(t, dir, "1=a --standby 9=b")
	mustInitConfig(t, dir, "--standby 2=a") // the way back

	for id, seed := range map[string]string{"1": "a:7420", "9": "a:7420", "2": "b:7420"} {
		c := loadFolder(t, filepath.Join(dir, "node"+id)).Cluster
		if standby := id != "1"; c.Standby != standby || strings.Join(c.Join, ",") != seed {
			t.Errorf("node %s: got standby %v and join %v, want %v and %s", id, c.Standby, c.Join, standby, seed)
		}
	}
}

func TestAddedNodeIsNeverFirstInItsJoinList(t *testing.T) {
	dir := t.TempDir()

	for _, call := range []struct{ nodes, want string }{
		{"1=a", "a:7420"},
		{"2=b 3=c", "a:7420 b:7420 c:7420"},
		{"4=d", "a:7420 b:7420 c:7420"},
		{"5=a", "b:7420 c:7420 a:7420"},
	} {
		if call.nodes == "5=a" { // node 1 has left
			if err := os.RemoveAll(filepath.Join(dir, "node1")); err != nil {
				t.Fatal(err)
			}
		}
		mustInitConfig(t, dir, call.nodes)
		got := loadFolder(t, filepath.Join(dir, "node"+call.nodes[:1])).Cluster.Join
		if !slices.Equal(got, strings.Fields(call.want)) {
			t.Errorf("cluster.join for %s: got %v, want %s", call.nodes, got, call.want)
		}
	}
}

func TestGrowingFromOneNodeWarnsOfASecondCluster(t *testing.T) {
	dir := t.TempDir()
	mustInitConfig(t, dir, "1=a")

	if got, want := mustInitConfig(t, dir, "2=b 3=c"), "second cluster"; !strings.Contains(got, want) {
		t.Errorf("output: got %q, want %q in it", got, want)
	}
}

func TestFolderOfASingleNodeListsTheNodesThatAreAddedLater(t *testing.T) {
	dir := t.TempDir()
	mustInitConfig(t, dir, "1=a")

	mustInitConfig(t, dir, "2=b 3=c")

	got := loadFolder(t, filepath.Join(dir, "node1")).Cluster.Join
	if want := []string{"a:7420", "b:7420", "c:7420"}; !slices.Equal(got, want) {
		t.Errorf("cluster.join of node 1: got %v, want %v", got, want)
	}
}

func TestConfigInitWritesNothingWhenItRefuses(t *testing.T) {
	for _, c := range []struct{ lost, nodes, want string }{
		{caFileName, "2=b", "lacks ca.pem"},
		{caKeyFileName, "2=b", "lacks ca-key.pem"},
		{passwordFileName, "2=b", "lacks admin-password"},
		{"node1", "2=b", "cluster.join"},
		{"nothing", "2=b 1=c", "already exists"},
		{"nothing", "2=a", "node1 is already at a"},
		{"nothing", "2=b 3=B", "its own address"},
		{"nothing", "2=b 2=c", "twice"},
		{"nothing", "2", "names no host"},
		{"nothing", "2=b:7420", "without a port"},
		{"nothing", "2=0.0.0.0", "of a machine"},
	} {
		dir := t.TempDir()
		mustInitConfig(t, dir, "1=a")
		if err := os.RemoveAll(filepath.Join(dir, c.lost)); err != nil {
			t.Fatal(err)
		}
		before, _ := os.ReadDir(dir)

		_, err := initConfig(dir, c.nodes)

		after, _ := os.ReadDir(dir)
		if err == nil || !strings.Contains(err.Error(), c.want) || len(after) != len(before) {
			t.Errorf("%s after losing %s: got %v and the files %v, want %q and %v", c.nodes, c.lost, err, after, c.want, before)
		}
	}
}

func TestKeyIsNotWrittenIntoAPreparedFile(t *testing.T) {
	dir := t.TempDir()
	prepared := filepath.Join(dir, caKeyFileName+".tmp")
	if err := os.WriteFile(prepared, nil, 0o644); err != nil {
		t.Fatal(err)
	}

	mustInitConfig(t, dir, "1=a")

	if got, err := os.ReadFile(prepared); err != nil || len(got) > 0 {
		t.Errorf("prepared file: got %d bytes and error %v, want it unchanged", len(got), err)
	}
}
