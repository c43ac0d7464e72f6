package remote

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// bundleStatus maps the status files of a debug bundle to their requests. None of these responses has
// secrets or message content.
var bundleStatus = map[string]api.Call{
	"overview":         api.GetOverview.Call(command.NoParameters),
	"nodes":            api.ListNodes.Call(command.NoParameters),
	"memory":           api.ListMemory.Call(command.AllTenants),
	"quotas":           api.ListQuotas.Call(api.ListQuotasRequest{}),
	"policies":         api.ListPolicies.Call(command.AllTenants),
	"cluster":          command.ClusterStatusCall,
	"cluster-version":  api.GetClusterVersion.Call(command.NoParameters),
	"cluster-settings": api.GetClusterSettings.Call(command.NoParameters),
	"backup":           api.GetBackupStatus.Call(command.NoParameters),
	"tiered-storage":   api.GetTieredStorage.Call(command.NoParameters),
	"client-events":    api.ListClientEvents.Call(api.ListClientEventsRequest{Count: new(1000)}),
	"topics":           api.ListTopics.Call(command.AllTenants).With(api.ListOptions{Page: new(1), PageSize: new(500)}),
	"queues": api.ListQueues.Call(command.AllTenants).
		With(api.ListOptions{Page: new(1), PageSize: new(500), Sort: "messages", SortReverse: true}),
}

// bundleNodes is how many nodes are profiled at once. The default of memory.http has room for that many requests.
const bundleNodes = 4

func debugCommand(a *command.App) *cobra.Command {
	var file string
	var cpu time.Duration
	cmd := a.Verb("bundle", "Collect the status, settings, metrics, logs and profiles of all nodes", 0, 0,
		func(c *command.Client, _ []string) error {
			if cpu < 0 || cpu > 30*time.Second || cpu%time.Second != 0 {
				return command.Usagef("--cpu must be whole seconds, from 0s to 30s")
			}

			start := time.Now()
			name := "trivium-debug-" + start.UTC().Format("20060102T150405Z")
			var nodes []string
			if err := c.Do(api.ListDiagnosedNodes.Call(command.NoParameters), &nodes); err != nil {
				return err
			}

			b := &bundle{files: map[string][]byte{}}
			b.collect(c, nodes, cpu)
			for _, problem := range b.problems {
				fmt.Fprintln(os.Stderr, "trivium: missing from the bundle: "+problem)
			}

			if file == "-" {
				return b.write(a.Out, name)
			}
			file = cmp.Or(file, name+".tar.gz")
			if err := b.save(file, name); err != nil {
				return err
			}
			return report(a, start, map[string]any{
				"file":    file,
				"nodes":   b.nodes,
				"missing": b.problems,
			}, "wrote %s with %d of %d nodes", file, b.nodes, len(nodes))
		})

	cmd.Long = "Write an archive for a bug report: the status of the cluster, and the settings, metrics, recent log and\n" +
		"profiles of each node. It has no passwords, keys or message content, but it has the names of users,\n" +
		"queues and topics, and the addresses of clients. What cannot be collected is listed in errors.txt."
	cmd.Flags().StringVar(&file, "file", "",
		"`name` of the archive, or - for standard output (default trivium-debug-TIME.tar.gz)")
	command.DurationVar(cmd.Flags(), &cpu, "cpu", 5*time.Second, "length of the CPU profiles; 0 omits them")
	return command.Noun("debug", "Collect data for a bug report", cmd)
}

// bundle holds the files of a debug bundle.
type bundle struct {
	mu       sync.Mutex
	files    map[string][]byte
	problems []string
	nodes    int // the number of nodes that have answered
}

// collect fetches all files. It sends the status requests in parallel, because each request may wait for a quorum.
func (b *bundle) collect(c *command.Client, nodes []string, cpu time.Duration) {
	var status sync.WaitGroup
	for name, call := range bundleStatus {
		status.Go(func() { b.addStatus(c, "status/"+name+".json", call) })
	}

	status.Wait()
	var running errgroup.Group
	running.SetLimit(bundleNodes)

	for _, node := range nodes {
		running.Go(func() error {
			b.addNode(c, node, cpu)
			return nil
		})
	}

	_ = running.Wait()
	slices.Sort(b.problems)
	if len(b.problems) > 0 {
		b.files["errors.txt"] = []byte(strings.Join(b.problems, "\n") + "\n")
	}
}

func (b *bundle) addStatus(c *command.Client, name string, call api.Call) {
	var raw json.RawMessage
	var text bytes.Buffer
	err := c.Do(call, &raw)
	if err == nil {
		err = json.Indent(&text, raw, "", "  ")
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if err == nil {
		b.files[name] = text.Bytes()
	} else if !apiclient.IsNotFound(err) { // a single node has no cluster status
		b.problems = append(b.problems, fmt.Sprintf("%s: %v", name, err))
	}
}

func (b *bundle) addNode(c *command.Client, node string, cpu time.Duration) {
	var files map[string][]byte
	req := api.DiagnoseRequest{NodePath: api.NodePath{Node: node}, Body: api.DiagnoseSettings{Seconds: int(cpu / time.Second)}}
	err := c.Do(api.Diagnose.Call(req), &files)
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil {
		b.problems = append(b.problems, fmt.Sprintf("node %s: %v", command.Cell(node), err))
		return
	}
	b.nodes++
	for name, content := range files {
		b.files["node-"+filepath.Base(node)+"/"+filepath.Base(name)] = content
	}
}

// save writes the archive to a new file that only the user can read.
func (b *bundle) save(file, dir string) error {
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(b.write(f, dir), f.Close()); err != nil {
		return errors.Join(err, os.Remove(file))
	}
	return nil
}

// write writes the files, below dir, as a compressed tar archive.
func (b *bundle) write(w io.Writer, dir string) error {
	compressed := gzip.NewWriter(w)
	archive := tar.NewWriter(compressed)
	for _, name := range slices.Sorted(maps.Keys(b.files)) {
		header := &tar.Header{Name: dir + "/" + name, Mode: 0o600, Size: int64(len(b.files[name])), ModTime: time.Now()}
		if err := archive.WriteHeader(header); err != nil {
			return err
		}
		if _, err := archive.Write(b.files[name]); err != nil {
			return err
		}
	}
	return errors.Join(archive.Close(), compressed.Close())
}
