package command

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/trivium-mq/trivium/cmd/trivium/config"
)

func TestLocalAdministratorIsSentOnlyToTheLocalNode(t *testing.T) {
	t.Setenv("TRIVIUM_ADMIN_USER", "admin")
	t.Setenv("TRIVIUM_ADMIN_PASSWORD", "secret")
	t.Setenv("TRIVIUM_HTTP_LISTEN", "10.0.0.1:15672")

	for _, c := range []struct{ url, user, want string }{
		{"", "", "admin:secret"},
		{"http://localhost:1", "", "admin:secret"},
		{"http://[::1]:1", "admin", "admin:secret"},
		{"http://localhost:1", "other", "other:"},
		{"http://10.0.0.2:15672", "", "guest:guest"},
		{"http://example.com", "admin", "admin:"},
	} {
		a := &App{url: c.url, Login: Login{User: c.user}, Format: "table"}
		err := a.resolveFlags(t.Context())
		if got := a.User + ":" + a.Password; err != nil || got != c.want {
			t.Errorf("--url %q --user %q: got login %s, %v; want %s", c.url, c.user, got, err, c.want)
		}
	}
}

func TestLocalNodeIsFoundInTheFilesOfThePackage(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		ConfigFileName:      "http: {listen: 0.0.0.0:1234}",
		environmentFileName: "#TRIVIUM_ADMIN_USER=other\nTRIVIUM_ADMIN_USER=admin\nTRIVIUM_ADMIN_PASSWORD='a b'\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	local := FindLocalNode(&config.Flags{}, dir)

	user, password := local.administrator("127.0.0.1")
	if got, want := local.Url()+" "+user+":"+password, "http://127.0.0.1:1234 admin:a b"; got != want {
		t.Errorf("address and login: got %q, want %q", got, want)
	}
}

func TestChoiceAmongTheNodesOfAProfile(t *testing.T) {
	pending, down := readiness{}, readiness{err: io.EOF}
	unready, ready := readiness{answered: true}, readiness{answered: true, ready: true}

	for _, c := range []struct {
		nodes  []readiness
		isLate bool
		want   int
	}{
		{[]readiness{ready, pending}, false, 0},
		{[]readiness{down, unready, ready, ready}, false, 2},
		{[]readiness{pending, ready}, false, -1},
		{[]readiness{pending, ready}, true, 1},
		{[]readiness{unready, pending}, false, -1},
		{[]readiness{unready, pending}, true, 0},
		{[]readiness{down, unready, unready}, false, 1},
		{[]readiness{down, pending}, true, -1},
	} {
		if got := bestNode(c.nodes, c.isLate); got != c.want {
			t.Errorf("choice among %+v, late %t: got %d, want %d", c.nodes, c.isLate, got, c.want)
		}
	}
}
