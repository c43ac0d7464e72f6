package kernel

// PolicyTarget selects the kinds of object that a policy applies to.
type PolicyTarget string

// The targets of a policy.
const (
	PolicyAll           PolicyTarget = "all"
	PolicyQueues        PolicyTarget = "queues"
	PolicyClassicQueues PolicyTarget = "classic_queues"
	PolicyQuorumQueues  PolicyTarget = "quorum_queues"
	PolicyStreams       PolicyTarget = "streams"
	PolicyExchanges     PolicyTarget = "exchanges"
)

// Policy applies settings to the queues or exchanges whose names match a pattern. An
// operator policy caps the values from arguments and other policies.
type Policy struct {
	Tenant   string
	Name     string
	Operator bool
	Pattern  string // regular expression, found anywhere in the name
	ApplyTo  PolicyTarget
	Priority int
	// Author is the user who set the policy, or Unrestricted for the operator and administrators. Messages
	// that the policy redirects need the author's current permissions to enter MQTT and shared names.
	Author Owner
	// Definition is sorted by name. Values are int64, bool or string, or Raw for ignored
	// settings.
	Definition []Argument
}
