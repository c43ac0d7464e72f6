package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
)

// Defaults of Config.Settings.
const (
	defaultFactor       = 3
	defaultReplaceAfter = 5 * time.Minute
)

// Limits of the settings. The configuration has the same limits.
const (
	maxDataGroups   = 256
	minReplaceAfter = time.Second
	minHeartbeat    = 100 * time.Millisecond
	maxHeartbeat    = 30 * time.Second
	minNodeTimeout  = 5 * time.Second
	maxNodeTimeout  = 20 * time.Second // requests that wait for a silent node fail after 30 s
)

const settingHeartbeat = "cluster.heartbeat"

// setting is one field of catalog.Settings, under its name in the configuration.
type setting struct {
	name   string
	format func(catalog.Settings) string
	// parse sets the field. It returns an error that describes the valid values if text is none of them.
	parse func(s *catalog.Settings, text string) error
}

var settings = []setting{
	{"cluster.data_groups", func(s catalog.Settings) string {
		return strconv.Itoa(s.DataGroups)
	}, func(s *catalog.Settings, text string) (err error) {
		s.DataGroups, err = strconv.Atoi(text)
		if err != nil || s.DataGroups < 0 || s.DataGroups > maxDataGroups {
			return fmt.Errorf("want a number from 0 to %d", maxDataGroups)
		}
		return nil
	}},
	{"cluster.replication_factor", func(s catalog.Settings) string {
		return strconv.Itoa(s.ReplicationFactor)
	}, func(s *catalog.Settings, text string) error {
		s.ReplicationFactor, _ = strconv.Atoi(text)
		if s.ReplicationFactor != 3 && s.ReplicationFactor != 5 {
			return errors.New("want 3 or 5")
		}
		return nil
	}},
	{"cluster.replace_after", func(s catalog.Settings) string {
		return s.ReplaceAfter.String()
	}, func(s *catalog.Settings, text string) error {
		s.ReplaceAfter, _ = time.ParseDuration(text)
		if s.ReplaceAfter < minReplaceAfter {
			return fmt.Errorf("want a duration such as 10m, at least %v", minReplaceAfter)
		}
		return nil
	}},
	{settingHeartbeat, func(s catalog.Settings) string {
		return s.Heartbeat.String()
	}, func(s *catalog.Settings, text string) error {
		s.Heartbeat, _ = time.ParseDuration(text)
		if s.Heartbeat < minHeartbeat || s.Heartbeat > maxHeartbeat {
			return fmt.Errorf("want a duration from %v to %v", minHeartbeat, maxHeartbeat)
		}
		return nil
	}},
	{"cluster.node_timeout", func(s catalog.Settings) string {
		return cmp.Or(s.NodeTimeout, catalog.DefaultNodeTimeout).String()
	}, func(s *catalog.Settings, text string) error {
		s.NodeTimeout, _ = time.ParseDuration(text)
		if s.NodeTimeout < minNodeTimeout || s.NodeTimeout > maxNodeTimeout {
			return fmt.Errorf("want a duration from %v to %v", minNodeTimeout, maxNodeTimeout)
		}
		return nil
	}},
}

// heartbeatFileName is the file that caches the cluster's cluster.heartbeat, which a node needs
// before it can open the catalog.
const heartbeatFileName = "heartbeat.json"

// heartbeatFile is the JSON layout of heartbeat.json.
type heartbeatFile struct {
	Heartbeat time.Duration `json:"heartbeat_ns"`
}

// nodeSettings relates this node's configuration to the cluster's settings.
type nodeSettings struct {
	cfg        *Config
	own        catalog.Settings  // Config.Settings with defaults
	configured map[string]string // the settings that the operator has set, by name

	heartbeat  atomic.Int64 // what this process runs with; fixed once the node has joined
	overrides  atomic.Bool  // the node started as the only member and has yet to store configured
	mismatches atomic.Pointer[[]string]

	// The reconciler owns these.
	cached time.Duration // in heartbeat.json
	logged lastLogged
}

// openSettings chooses the heartbeat of this process. hasPeers is set if the node knows other members.
func openSettings(cfg *Config, hasPeers bool) (*nodeSettings, error) {
	s := &nodeSettings{cfg: cfg, own: cfg.Settings, configured: map[string]string{}}
	s.own.ReplicationFactor = cmp.Or(s.own.ReplicationFactor, defaultFactor)
	s.own.ReplaceAfter = cmp.Or(s.own.ReplaceAfter, defaultReplaceAfter)

	for _, one := range settings {
		if !slices.Contains(cfg.Defaulted, one.name) {
			s.configured[one.name] = one.format(s.own)
		}
	}

	var file heartbeatFile
	if cfg.FS != nil {
		if err := readFile(cfg.FS, cfg.Dir, heartbeatFileName, &file); err != nil {
			return nil, fmt.Errorf("cluster: %s: %w", heartbeatFileName, err)
		}
	}

	s.cached = file.Heartbeat
	s.heartbeat.Store(int64(s.own.Heartbeat))
	if s.cached > 0 && (hasPeers || s.configured[settingHeartbeat] == "") {
		s.heartbeat.Store(int64(s.cached))
	}
	return s, nil
}

func (s *nodeSettings) cache(heartbeat time.Duration) error {
	if heartbeat == s.cached || s.cfg.FS == nil {
		return nil
	}
	if err := writeFile(s.cfg.FS, s.cfg.Dir, heartbeatFileName, heartbeatFile{heartbeat}); err != nil {
		return fmt.Errorf("cluster: write %s: %w", heartbeatFileName, err)
	}
	s.cached = heartbeat
	return nil
}

// effective returns the settings that the catalog has or is about to get from this node.
func (s *nodeSettings) effective(state *catalog.State) catalog.Settings {
	stored, ok := state.Settings()
	if !ok {
		return s.own
	}
	if s.overrides.Load() {
		for _, one := range settings {
			if text, ok := s.configured[one.name]; ok {
				_ = one.parse(&stored, text) // the configuration was validated when it was loaded
			}
		}
	}
	return stored
}

// describe adds the settings to this node's status.
func (s *nodeSettings) describe(info *Info) {
	info.Configured = s.configured
	info.Compared = s.cfg.Compared
	info.Heartbeat = s.heartbeat.Load()
}

// observe caches the cluster's heartbeat and logs this node's new mismatches.
func (s *nodeSettings) observe(v *view) {
	if _, ok := v.state.Settings(); !ok {
		return
	}

	cluster := s.effective(v.state)
	if err := s.cache(cluster.Heartbeat); err != nil && s.logged.due(err) {
		s.cfg.Logger.Warn().Err(err).Msg("failed to persist cluster.heartbeat; the next start may use an outdated value")
	}
	list := v.mismatches(v.self, cluster)
	before := s.mismatches.Swap(&list)

	for _, text := range list {
		if before == nil || !slices.Contains(*before, text) {
			s.cfg.Logger.Warn().Str("mismatch", text).Msg("a setting of this node differs from the cluster's")
		}
	}
}

// mismatches describes the settings in which a reachable node disagrees with the cluster.
func (v *view) mismatches(raftID string, cluster catalog.Settings) (list []string) {
	info := v.infos[raftID]
	if info == nil {
		return nil
	}

	for _, one := range settings {
		if text, ok := info.Configured[one.name]; ok && text != one.format(cluster) {
			list = append(list, fmt.Sprintf("%s is configured as %s, which is ignored: the cluster has %s",
				one.name, text, one.format(cluster)))
		}
	}

	if running := time.Duration(info.Heartbeat); running != cluster.Heartbeat {
		list = append(list, fmt.Sprintf("%s is %v until the node restarts: the cluster has %v",
			settingHeartbeat, running, cluster.Heartbeat))
	}
	if !slices.ContainsFunc(v.nodes, func(c *catalog.Node) bool {
		return v.up(c.Raft) && !maps.Equal(v.infos[c.Raft].Compared, info.Compared)
	}) {
		return list
	}

	var compared []string
	for name, text := range info.Compared {
		if other := v.prevailing(name); other != nil && other.Compared[name] != text {
			compared = append(compared, fmt.Sprintf("%s is %s, but %s on node %s", name, text, other.Compared[name], other.Node))
		}
	}
	slices.Sort(compared)
	return append(list, compared...)
}

// prevailing returns the status of the first node that has the most common value of a compared
// setting, or nil.
func (v *view) prevailing(name string) (first *Info) {
	most := 0
	for _, c := range v.nodes {
		text, ok := v.infos[c.Raft].GetCompared()[name]
		same := 0
		for _, i := range v.infos {
			same += count(ok && i.Compared[name] == text)
		}
		if same > most {
			first, most = v.infos[c.Raft], same
		}
	}
	return first
}

// Heartbeat returns the cluster.heartbeat that this process must run with. A new node knows it
// after Join.
func (mgr *Manager) Heartbeat() time.Duration { return time.Duration(mgr.settings.heartbeat.Load()) }

// Mismatches describes the settings in which this node disagrees with the cluster.
func (mgr *Manager) Mismatches() []string {
	if list := mgr.settings.mismatches.Load(); list != nil {
		return *list
	}
	return nil
}

// Settings returns the cluster-wide settings by name, such as "cluster.heartbeat": "500ms". Call
// it only after Attach.
func (mgr *Manager) Settings() map[string]string {
	cluster := mgr.settings.effective(mgr.replicas.Load().Catalog.State())
	out := map[string]string{}
	for _, one := range settings {
		out[one.name] = one.format(cluster)
	}
	return out
}

// Configure changes the given cluster-wide settings, all or none. A node applies a new
// cluster.heartbeat when it restarts. It fails with CodeInvalid for an unknown name or a bad value,
// and with CodePrecondition for fewer data groups than exist.
func (mgr *Manager) Configure(ctx context.Context, values map[string]string) error {
	out, err := mgr.operate(ctx, &clusterpb.Operation{Kind: clusterpb.Operation_CONFIGURE, Settings: values})
	if err != nil {
		return err
	}
	return mgr.awaitRevision(ctx, out.Index)
}

// settingsStep returns the catalog leader's step that stores this node's configuration, or nil.
func (mgr *Manager) settingsStep(v *view) step {
	if _, ok := v.state.Settings(); ok && !mgr.settings.overrides.Load() {
		return nil
	}
	return func(ctx context.Context) error {
		_, err := mgr.configure(ctx, nil)
		return err
	}
}

// configure runs on the catalog leader. It returns the catalog's revision.
func (mgr *Manager) configure(ctx context.Context, values map[string]string) (uint64, error) {
	mgr.planning.Lock()
	defer mgr.planning.Unlock()

	v, c := mgr.view(), mgr.replicas.Load().Catalog
	before := mgr.settings.effective(v.state)
	next := before
	for _, name := range slices.Sorted(maps.Keys(values)) {
		i := slices.IndexFunc(settings, func(one setting) bool { return one.name == name })
		if i < 0 {
			return 0, kernel.NewError(kernel.CodeInvalid, "%.64q is not a cluster-wide setting", name)
		}
		if err := settings[i].parse(&next, values[name]); err != nil {
			return 0, kernel.NewError(kernel.CodeInvalid, "invalid value %.64q of %s: %v", values[name], name, err)
		}
	}

	if have := len(v.dataGroups()); next.DataGroups != before.DataGroups && next.DataGroups != 0 && next.DataGroups < have {
		return 0, kernel.NewError(kernel.CodePrecondition, "the cluster has %d data groups, and groups are never merged", have)
	}
	if stored, ok := v.state.Settings(); !ok || stored != next {
		if _, err := c.Do(ctx, catalog.PutSettings{Settings: next}); err != nil {
			return 0, err
		}
	}
	mgr.settings.overrides.Store(false)
	mgr.wakeReconciler()
	return c.State().Revision(), nil
}
