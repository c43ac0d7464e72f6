// Package deploy tests the files in cmd/trivium/deploy. The tests that call needSandbox deploy them
// with systemd, Podman and Kubernetes, under `make test-deploy`. The others only render and validate them.
package deploy

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

const deployDir = "../../../cmd/trivium/deploy"

// run returns the standard output of a command that must succeed.
func run(t *testing.T, env []string, argv ...string) []byte {
	t.Helper()
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Env = append(os.Environ(), env...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v with %v: %v\n%s%s", argv, env, err, out, &stderr)
	}
	return out
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
}

// chroot moves a container's paths under root.
func chroot(root, text string) string {
	return strings.NewReplacer("/etc/trivium", root+"/etc/trivium", "/var/lib/trivium", root+"/var/lib/trivium").Replace(text)
}

func TestPackagedConfigurationIsValid(t *testing.T) {
	run(t, nil, harness.Binary(t), "config", "check", "--config", deployDir+"/package/trivium.yaml")
}
