package java

import (
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// The guide's commands run, its Java code is that of the application, and its pages print their output in Chromium.
func TestSTOMPGuide(t *testing.T) {
	needJava(t)
	const origin = "http://localhost:3000"
	webSocket, shop := ports.Address(t), ports.Address(t)
	b := harness.StartSTOMP(t, "--stomp-ws-listen", webSocket, "--stomp-ws-origins", origin)
	addresses := strings.NewReplacer("localhost:15674", webSocket, "localhost:8080", shop, "pub -p mqtt", "pub -p mqtt --server "+b.MQTT)
	guide := addresses.Replace(read(t, "../../../docs/guides/stomp.md"))
	source := squeeze(read(t, "spring-stomp/src/main/java/example/Shop.java"))
	patient := wait.Within(t, patience)

	var page *harness.Process
	for _, block := range fencedBlock.FindAllStringSubmatch(guide, -1) {
		switch language, body := block[1], block[2]; language {
		case "sh":
			const wrapper = `trivium() { "$0" "$@"; }; export TRIVIUM_URL="$1"` + "\n"
			harness.Client(t, patience, "bash", "-ec", wrapper+body, harness.Binary(t), "http://"+b.HTTP)
		case "java":
			if !strings.Contains(source, squeeze(body)) {
				t.Errorf("the application lacks this code of the guide:\n%s", body)
			}
		case "js":
			if strings.Contains(body, shop) {
				startShop(t, shop, b.STOMP, origin)
			}
			page = harness.OpenSTOMPPage(t, origin, body)
			wait.Contains(patient, "consumers", "T_sub-0", func() string { return b.API().Must(t, "GET", "consumers", nil) })
		case "text":
			wait.Contains(patient, "the page's console", body, page.Output)
			page.Kill()
		}
	}

	wait.Value(patient, "the queues after the pages have closed", func() (names []string) {
		for _, q := range harness.Get[[]struct{ Name string }](t, b.API(), "queues") {
			names = append(names, q.Name)
		}
		return names
	}, func(names []string) bool { return slices.Equal(names, []string{"orders"}) })
}

// startShop starts the guide's application, and waits until its relay has connected.
func startShop(t *testing.T, address, broker, origin string) {
	_, port, _ := net.SplitHostPort(address)
	_, brokerPort, _ := net.SplitHostPort(broker)

	app := start(t, "spring-stomp", "example.Shop", "--server.port="+port, "--broker.port="+brokerPort, "--page.origin="+origin)
	waitWhileRunning(t, app, "the relay has connected", func() bool { return strings.Contains(app.Output(), "broker available: true") })
}
