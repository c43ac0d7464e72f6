package applications

import (
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// outage exceeds the 30 s after which a node releases its clients, the minute for which it caches the answers of a
// login service, and the two keep-alive periods of 60 s after which clients give up a silent connection.
const outage = 130 * time.Second

// need is what an event requires of its site, beyond nodes.
type need int

const (
	diskAlarm need = iota + 1
	memoryAlarm
	loginService
	network
	standby
)

// event is something that happens to a site. When happen returns, all nodes run and the cause is gone.
type event struct {
	name   string
	nodes  int
	needs  need
	happen func(*site)
}

var events = []event{
	{name: "restart", nodes: 1, happen: restartInTurn},
	{name: "long-restart", nodes: 1, happen: stopForOutage},
	{name: "kill", nodes: 1, happen: func(s *site) { killForOutage(s, s.nodes) }},
	{name: "disk-alarm", nodes: 1, needs: diskAlarm, happen: holdAlarm},
	{name: "memory-alarm", nodes: 1, needs: memoryAlarm, happen: holdAlarm},
	{name: "login-outage", nodes: 1, needs: loginService, happen: stopLoginService},
	{name: "login-outage-with-restart", nodes: 1, needs: loginService, happen: restartWithoutLoginService},
	{name: "rolling-restart", nodes: 3, happen: restartInTurn},
	{name: "cut", nodes: 3, needs: network, happen: cutOffFirstNode},
	{name: "lost-majority", nodes: 3, happen: func(s *site) { killForOutage(s, s.nodes[1:]) }},
	{name: "power-cut", nodes: 3, happen: cutPower},
	{name: "planned-switch", nodes: 1, needs: standby, happen: func(s *site) { s.switchToStandby() }},
}

func restartInTurn(s *site) {
	for _, n := range s.nodes {
		_, err := n.Terminate()
		harness.Must(s.t, err)
		<-time.After(5 * time.Second)

		s.start(n)()
		s.waitHealthy()
	}
}

func stopForOutage(s *site) {
	_, err := s.nodes[0].Terminate()
	harness.Must(s.t, err)
	<-time.After(outage)
	s.start(s.nodes[0])()
}

func killForOutage(s *site, nodes []node) {
	for _, n := range nodes {
		n.Kill()
	}
	<-time.After(outage)
	s.start(nodes...)()
}

func holdAlarm(s *site) {
	end := s.raiseAlarm()
	<-time.After(outage)
	end()
}

// stopLoginService leaves the applications connected while their cached permissions expire.
func stopLoginService(s *site) {
	s.loginServiceDown.Store(true)
	<-time.After(outage)
	s.loginServiceDown.Store(false)
}

// restartWithoutLoginService makes each application log in while neither the service nor a cache can answer.
func restartWithoutLoginService(s *site) {
	s.loginServiceDown.Store(true)
	restartInTurn(s)
	stopLoginService(s)
}

// cutOffFirstNode separates the first node from the others. The applications still reach all three.
func cutOffFirstNode(s *site) {
	s.network.Both(1, 2, harness.Link{Cut: true})
	s.network.Both(1, 3, harness.Link{Cut: true})
	<-time.After(outage)
	s.network.Heal()
}

// cutPower kills all nodes, and starts the first a minute before the others.
func cutPower(s *site) {
	for _, n := range s.nodes {
		n.Kill()
	}
	<-time.After(outage - time.Minute)

	waitForFirst := s.start(s.nodes[0])
	<-time.After(time.Minute)
	s.start(s.nodes[1:]...)()
	waitForFirst()
}
