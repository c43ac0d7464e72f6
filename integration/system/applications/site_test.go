package applications

import (
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// serviceUser is known only to the login service. The test's own clients always use the local administrator.
const serviceUser = "application"

// site is the nodes of Trivium or a peer to which one event happens. Applications that take only one address use
// the first node, and the test's own clients use the last.
type site struct {
	t       *testing.T
	nodes   []node
	network *harness.Network // nil unless the event needs it
	user    string           // of the applications
	maxQoS  int

	raiseAlarm       func() (end func()) // raises the alarm that the event needs
	waitHealthy      func()              // waits until another node may be stopped
	switchToStandby  func()              // promotes the standby, and gives it the addresses of the first node
	loginServiceDown atomic.Bool
}

type node struct {
	harness.Addresses
	*harness.Process
	run func() error // starts the node again, and waits until it is ready
}

func startSite(t *testing.T, e event) *site {
	s := &site{t: t, user: harness.ClusterUser}
	switch {
	case e.needs == standby && onPeer():
		t.Skip("the peer has no standby")
	case *rabbitMQ != "":
		s.startRabbitMQ(e)
	case *kafka != "":
		s.startKafka(e)
	default:
		s.startTrivium(e)
	}

	s.waitHealthy()
	return s
}

// startLoginService starts a service that allows everything, and closes its connections unanswered while it is down.
// It returns the results of harness.StartAuthService.
func (s *site) startLoginService() (base string, args []string) {
	s.user = serviceUser
	return harness.StartAuthService(s.t, func(string, url.Values) string {
		if s.loginServiceDown.Load() {
			panic(http.ErrAbortHandler)
		}
		return "allow"
	})
}

// start starts stopped nodes together, and returns a function that waits until they are ready.
func (s *site) start(nodes ...node) (waitReady func()) {
	results := make(chan error, len(nodes))
	for _, n := range nodes {
		n.StartTimeout = 5 * time.Minute
		go func() { results <- n.run() }()
	}

	return func() {
		for range nodes {
			harness.Must(s.t, <-results)
		}
	}
}

func (s *site) lastNode() node { return s.nodes[len(s.nodes)-1] }

// addresses returns each node's listener for the protocol of an application. They are empty if the broker lacks it.
func (s *site) addresses(a application) (addresses []string) {
	for _, n := range s.nodes {
		switch {
		case a.isSTOMP:
			addresses = append(addresses, n.STOMP)
		case a.jobs == kafkaTopic:
			addresses = append(addresses, n.Kafka)
		case a.jobs.isMQTT():
			addresses = append(addresses, n.MQTT)
		default:
			addresses = append(addresses, n.AMQP)
		}
	}
	return addresses
}

// applications returns the selected applications that the broker supports.
func (s *site) applications() []application {
	selected, err := regexp.Compile(*only)
	harness.Must(s.t, err)
	return slices.DeleteFunc(slices.Clone(applications), func(a application) bool {
		isUnsupported := s.addresses(a)[0] == "" || (a.jobs == sharedSubscription && onPeer())
		return isUnsupported || !selected.MatchString(a.name)
	})
}
