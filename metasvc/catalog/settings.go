package catalog

import "time"

// Settings are the settings that have one value for the whole cluster.
type Settings struct {
	DataGroups        int           // fixed number of data groups; 0 means that they are added and split as needed
	ReplicationFactor int           // replicas of each data group
	ReplaceAfter      time.Duration // how long a node may be unreachable before its replicas move
	Heartbeat         time.Duration // how long followers wait for their leader before an election
	NodeTimeout       time.Duration // how long a process may be silent before it is ended; 0 means the default
}

// DefaultNodeTimeout is the default of Settings.NodeTimeout.
const DefaultNodeTimeout = 10 * time.Second

// PutSettings replaces the cluster's settings.
type PutSettings struct{ Settings Settings }

func (op PutSettings) apply(s *State, res *Result) error {
	s.settings = &op.Settings
	return res.changed(op)
}

// Settings returns the cluster's settings. A new cluster has none until its first node stores its own.
func (s *State) Settings() (Settings, bool) {
	if s.settings == nil {
		return Settings{}, false
	}
	return *s.settings, true
}
