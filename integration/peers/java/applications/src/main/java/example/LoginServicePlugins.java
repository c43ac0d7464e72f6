package example;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.URI;
import java.util.Collections;
import java.util.List;
import org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler;
import org.apache.kafka.metadata.authorizer.StandardAuthorizer;
import org.apache.kafka.server.authorizer.Action;
import org.apache.kafka.server.authorizer.AuthorizableRequestContext;
import org.apache.kafka.server.authorizer.AuthorizationResult;

/** The plugins with which a Kafka broker asks the login service about what its own settings do not allow. */
public class LoginServicePlugins {
    public static class Logins extends PlainServerCallbackHandler {
        @Override
        protected boolean authenticate(String user, char[] password) throws IOException {
            return super.authenticate(user, password) || serviceAllows("/user");
        }
    }

    public static class Permissions extends StandardAuthorizer {
        @Override
        public List<AuthorizationResult> authorize(AuthorizableRequestContext request, List<Action> actions) {
            var results = super.authorize(request, actions);
            if (results.contains(AuthorizationResult.DENIED) && serviceAllows("/resource")) {
                return Collections.nCopies(actions.size(), AuthorizationResult.ALLOWED);
            }
            return results;
        }
    }

    private static boolean serviceAllows(String path) {
        try (var answer = URI.create(System.getProperty("login.service") + path).toURL().openStream()) {
            return new String(answer.readAllBytes()).equals("allow");
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
