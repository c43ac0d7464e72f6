package guides

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// installPackage does what the package does, and defines a systemctl that runs the command of its unit. As with systemd,
// starting a service that runs has no effect.
const installPackage = `
umask 022
mkdir -p /etc/trivium /var/lib/trivium /usr/share/trivium
cat "$DEPLOY/package/trivium.yaml" > /etc/trivium/trivium.yaml
cp -R "$DEPLOY/monitoring" /usr/share/trivium
chown trivium /var/lib/trivium

systemctl() {
	if [[ $1 =~ stop|restart && $pid ]]; then
		kill $pid
		wait $pid
		pid=
	fi
	[[ $1 != stop && ! $pid ]] || return 0

	: > ~/service.log
	$AS_SERVICE EXEC_START 2>> ~/service.log &
	pid=$!
	until grep -q 'Server startup complete' ~/service.log; do kill -0 $pid; sleep 0.1; done
}
`

// awaitScrapes waits until both jobs of the guide's Prometheus file have scraped the node.
const awaitScrapes = `
cd ~/prod/monitoring
sed -i s/15s/2s/ prometheus.yml
prometheus --config.file=prometheus.yml --web.listen-address=$SPARE_ADDRESS 2> ~/prometheus.log &
until promtool query instant http://$SPARE_ADDRESS 'sum(up)' | grep '=> 2 '; do kill -0 $!; sleep 1; done
`

func TestProductionGuideWorksAsTheServicesUser(t *testing.T) {
	slow.Skip(t)
	harness.NeedProgram(t, "bash", "openssl", "setpriv", "prometheus", "promtool")
	deploy, err := filepath.Abs("../../../cmd/trivium/deploy")
	harness.Must(t, err)

	// root takes the place of /, so the service must be able to enter it.
	root := t.TempDir()
	t.Cleanup(func() { logNodeOutput(t, root) })
	binary := filepath.Join(root, "trivium")
	harness.Must(t, exec.Command("cp", harness.Binary(t), binary).Run())
	for _, path := range []string{filepath.Dir(root), root, binary} {
		harness.Must(t, os.Chmod(path, 0o755))
	}
	user, asService := serviceUser(t, binary)

	local := []string{
		"/usr/bin/trivium", binary,
		"chown trivium", "chown " + user,
		"chown -R trivium", "chown -R " + user,
		"broker.example.com", "localhost",
		"-o trivium -g trivium", "-o " + user,
	}
	for _, dir := range []string{"/etc/trivium", "/var/lib/trivium", "/usr/share/trivium"} {
		local = append(local, dir, root+dir)
	}
	for _, standard := range []string{":5671", ":8883", ":9093", ":15671", ":7420"} {
		local = append(local, standard, ":"+port(ports.Address(t)))
	}

	execStart := regexp.MustCompile(`ExecStart=(.*)`).FindStringSubmatch(read(t, deploy, "package/trivium.service"))[1]
	steps := slices.Concat(
		[]step{{script: strings.Replace(installPackage, "EXEC_START", execStart, 1)}},
		parse(read(t, "../../../docs/guides/production.md")),
		[]step{{script: awaitScrapes}},
	)
	for i := range steps {
		steps[i].script = strings.NewReplacer(local...).Replace(steps[i].script)
		if strings.Contains(steps[i].script, "trivium config init") {
			steps[i].script += replaceInFile(root+"/etc/trivium/trivium.yaml", local)
		}
	}

	t.Chdir(root)
	runSteps(t, steps, 10*harness.Timeout, "PATH="+root+":"+os.Getenv("PATH"), "HOME="+root, "XDG_CONFIG_HOME=",
		"DEPLOY="+deploy, "AS_SERVICE="+asService, "SPARE_ADDRESS="+ports.Address(t))
}

// serviceUser returns the ID of an unprivileged user that can run binary, and the prefix of a command that runs as that user.
// If the test cannot change its user, it returns its own.
func serviceUser(t *testing.T, binary string) (id, prefix string) {
	prefix = "setpriv --reuid 65534 --regid 65534 --clear-groups"
	if err := exec.Command("sh", "-c", prefix+` test -x "$0"`, binary).Run(); err != nil {
		t.Logf("failed to change the user; the permissions of files are not checked: %v", err)
		return strconv.Itoa(os.Getuid()), ""
	}
	return "65534", prefix
}

// replaceInFile returns a command that applies the pairs of a strings.Replacer to a file, at most one on each line.
func replaceInFile(file string, pairs []string) string {
	command := "sed -i"
	for pair := range slices.Chunk(pairs, 2) {
		command += " -e 's|" + pair[0] + "|" + pair[1] + "|;t'"
	}
	return command + " '" + file + "'\n"
}
