package local

import (
	"bytes"
	"cmp"
	"crypto/rand"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	texttemplate "text/template"

	"go.yaml.in/yaml/v4"

	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/cmd/trivium/config"
	"github.com/trivium-mq/trivium/storage/textfile"
)

const (
	passwordFileName = "admin-password"
	// enoughSeeds is the length from which cluster.join no longer grows with the cluster. A shorter list could not
	// admit the replacement of a node while another one is down.
	enoughSeeds = 3
)

//go:embed config_init.yaml.tmpl
var nodeTemplate string

// joinList is a value of cluster.join.
type joinList []string

// String returns the list in YAML.
func (l joinList) String() string { return `["` + strings.Join(l, `", "`) + `"]` }

// with returns the list with an address at its end, unless it has that address.
func (l joinList) with(address string) joinList {
	if slices.Contains(l, address) {
		return l
	}
	return append(l, address)
}

// configDir is the directory of `trivium config init`. It holds one cluster's CA and administrator password, and a
// folder for each node.
type configDir struct {
	path    string
	earlier []writtenNode // the nodes of earlier calls; empty for a new cluster
	join    joinList
}

// writtenNode is the part of an existing trivium.yaml that a later call needs.
type writtenNode struct {
	file     string
	extended bool // this call has added the new nodes to cluster.join in the file
	Cluster  struct {
		Advertise string
		Join      []string
		Standby   bool
	}
}

// listsOnlyItself reports whether the node was configured as the only one of its cluster.
func (n *writtenNode) listsOnlyItself() bool {
	return slices.Equal(n.Cluster.Join, []string{n.Cluster.Advertise})
}

// extendJoinList replaces cluster.join in the node's file, and keeps the rest of the file. It does nothing if the user
// has reformatted that line.
func (n *writtenNode) extendJoinList(join joinList) error {
	text, err := textfile.Read(n.file)
	if err != nil {
		return err
	}

	const key = "\n  join: "
	before, after, found := strings.Cut(string(text), key+joinList(n.Cluster.Join).String())
	if !found {
		return nil
	}

	if err := replaceFile(n.file, []byte(before+key+join.String()+after), 0o600); err != nil {
		return err
	}

	n.extended = true
	return nil
}

func (d *configDir) file(name string) string { return filepath.Join(d.path, name) }

func (d *configDir) folder(n *plannedNode) string { return d.file("node" + n.ID) }

// profileName returns the name of the directory, so that the profiles of two clusters do not replace each other.
func (d *configDir) profileName() string {
	absolute, _ := filepath.Abs(d.path) // after an error, the default applies
	return cmp.Or(strings.TrimLeft(filepath.Base(absolute), "-./"), "prod")
}

// readConfigDir reads what earlier calls have written to a directory, which need not exist. It fails if only a part is
// left, because a node with a new CA, password or join list would not belong to the same cluster.
func readConfigDir(path string) (*configDir, error) {
	d := &configDir{path: path}
	if err := d.readNodes(); err != nil {
		return nil, err
	}

	shared := []string{caFileName, caKeyFileName, passwordFileName}
	missing := slices.DeleteFunc(slices.Clone(shared), func(name string) bool {
		_, err := os.Lstat(d.file(name))
		return err == nil
	})
	if len(missing) == len(shared) && len(d.earlier) == 0 {
		return d, nil
	}

	if len(d.join) == 0 {
		missing = append(missing, "a node's "+command.ConfigFileName+" with cluster.join")
	}
	if len(missing) > 0 {
		return nil, command.Usagef(
			"cannot add a node to the cluster in %s, which lacks %s; put that back, or use an empty directory for a new cluster",
			path,
			strings.Join(missing, " and "),
		)
	}
	return d, nil
}

// readNodes reads the configuration in each folder, and merges their join lists.
func (d *configDir) readNodes() error {
	entries, err := os.ReadDir(d.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	for _, entry := range entries {
		n := writtenNode{file: filepath.Join(d.path, entry.Name(), command.ConfigFileName)}
		text, err := textfile.Read(n.file)
		if !entry.IsDir() || errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err == nil {
			err = yaml.Unmarshal(text, &n)
		}
		if err != nil {
			return command.Usagef("read %s: %w", n.file, err)
		}

		d.earlier = append(d.earlier, n)
		for _, seed := range n.Cluster.Join {
			d.join = d.join.with(seed)
		}
	}
	return nil
}

// add writes the folders of nodes, and for a new cluster the CA and the password. It checks all nodes before it writes.
func (d *configDir) add(nodes []*plannedNode) error {
	for _, n := range nodes {
		if _, err := os.Lstat(d.folder(n)); err == nil {
			return command.Usagef("%s already exists, and is not overwritten; name only the nodes to add", d.folder(n))
		}
		if err := d.checkHost(n); err != nil {
			return err
		}
	}
	if err := d.assignJoinLists(nodes); err != nil {
		return err
	}

	if len(d.earlier) == 0 {
		if err := os.MkdirAll(d.path, 0o700); err != nil {
			return err
		}
		if err := os.WriteFile(d.file(passwordFileName), []byte(rand.Text()+"\n"), 0o600); err != nil {
			return err
		}
	}

	for _, n := range nodes {
		if err := os.Mkdir(d.folder(n), 0o700); err != nil {
			return err
		}
		if err := d.fillFolder(n); err != nil {
			return errors.Join(err, os.RemoveAll(d.folder(n)))
		}
	}

	// A node that lists only itself cannot tell the loss of its disk from its first start. Its folder is what its
	// replacement will be installed from, so the folder must name the other nodes.
	for i := range d.earlier {
		if n := &d.earlier[i]; n.listsOnlyItself() && len(d.join) > 1 {
			if err := n.extendJoinList(d.join); err != nil {
				return fmt.Errorf("add the new nodes to cluster.join in %s: %w", n.file, err)
			}
		}
	}
	return nil
}

// checkHost refuses a node at the host of an earlier one. A standby only gets a warning, because the way back from a
// second site installs one on a machine that a former node had.
func (d *configDir) checkHost(n *plannedNode) error {
	for _, other := range d.earlier {
		if !strings.EqualFold(other.Cluster.Advertise, n.Address(clusterPort)) {
			continue
		}

		conflict := fmt.Sprintf("the node in %s is already at %s", filepath.Dir(other.file), n.hosts[0])
		if !n.Standby {
			return command.Usagef("%s, and node %s needs its own address; if that node has left for good, first move its folder out of %s",
				conflict, n.ID, d.path)
		}
		command.PrintWarning(conflict + "; install the standby there only if that node has left for good")
	}
	return nil
}

// assignJoinLists sets the join list of each node. Only a node that is first in its own list can create a cluster, so
// a node of a later call never is, even if it takes over the address of the first node.
func (d *configDir) assignJoinLists(nodes []*plannedNode) error {
	if len(d.join) < enoughSeeds {
		for _, n := range nodes {
			if !n.Standby {
				d.join = d.join.with(n.Address(clusterPort))
			}
		}
	}

	for _, n := range nodes {
		if n.Standby {
			if err := d.assignStandbySeeds(n); err != nil {
				return err
			}
			continue
		}

		n.Join = d.seedsWithStandbys()
		if len(d.earlier) == 0 || n.Join[0] != n.Address(clusterPort) {
			continue
		}
		if len(n.Join) == 1 {
			return command.Usagef("node %s would have no node to join: the only one in %s is at %s too", n.ID, d.path, n.hosts[0])
		}
		n.Join = slices.Concat(n.Join[1:], n.Join[:1])
	}
	return nil
}

// seedsWithStandbys returns the cluster's join list and the standbys of earlier calls. One of those may have been
// promoted, and is then the only node that can admit another.
func (d *configDir) seedsWithStandbys() joinList {
	seeds := slices.Clone(d.join)
	for _, other := range d.earlier {
		if other.Cluster.Standby {
			seeds = seeds.with(other.Cluster.Advertise)
		}
	}
	return seeds
}

// assignStandbySeeds sets the join list of a standby.
func (d *configDir) assignStandbySeeds(n *plannedNode) error {
	n.Join = slices.DeleteFunc(d.seedsWithStandbys(), func(seed string) bool { return seed == n.Address(clusterPort) })
	if len(n.Join) == 0 {
		return command.Usagef("standby %s would have no node to follow; name the nodes of its cluster too", n.ID)
	}
	return nil
}

// fillFolder writes the files of a node.
func (d *configDir) fillFolder(n *plannedNode) error {
	password, err := config.ReadSecret(d.file(passwordFileName))
	if err != nil {
		return command.Usagef("read the password: %w", err)
	}
	ca, key, err := loadOrCreateCA(d.path, defaultCAValidity)
	if err != nil {
		return err
	}
	trusted, err := textfile.Read(d.file(caFileName)) // it holds two CAs while one replaces the other
	if err != nil {
		return err
	}

	var settings bytes.Buffer
	if err := texttemplate.Must(texttemplate.New("").Parse(nodeTemplate)).Execute(&settings, n); err != nil {
		return fmt.Errorf("write the settings of node %s: %w", n.ID, err)
	}

	folder := d.folder(n)
	return errors.Join(
		issue(folder, n.ID, n.hosts, ca, key, defaultValidity),
		os.WriteFile(filepath.Join(folder, caFileName), trusted, 0o644),
		os.WriteFile(filepath.Join(folder, passwordFileName), []byte(password+"\n"), 0o600),
		os.WriteFile(filepath.Join(folder, command.ConfigFileName), settings.Bytes(), 0o600),
	)
}
