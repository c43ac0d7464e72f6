package config

import "testing"

func TestEMQXSettingsThatCannotWorkAreRefused(t *testing.T) {
	for text, want := range map[string]string{
		`roles: [a], user_body: {id: "${clientid}"}, headers: '{"a": "b"}'`: "",
		`tenants: [a]`:                                         "auth_http.topic_path",
		`topic_path: "https://a/${clientid}"`:                  "auth_http.topic_path",
		`topic_path: "https://a", topic_body: {a: ["${qos}"]}`: "auth_http.topic_body",
		`roles: [a], user_body: {a: "${topic}"}`:               "auth_http.user_body",
		`roles: [a], user_body: {a: "${username"}`:             "auth_http.user_body",
		`roles: [a], headers: {a: "${username}"}`:              "auth_http.headers",
		`roles: [a], tenants: ["*"]`:                           "auth_http.tenants",
		`roles: [a], vhost_path: "https://a"`:                  "auth_http.vhost_path",
	} {
		_, problems := load(t, `auth_http: {format: emqx, user_path: "https://a", `+text+`}`, nil, nil)

		got := ""
		if len(problems) > 0 && !problems[0].Warning {
			got = problems[0].Setting
		}
		if got != want {
			t.Errorf("%s: got %v, want an error for %q", text, problems, want)
		}
	}
}
