"""A webhook receiver that checks each request with the reference libraries of both standards.

It listens on a loopback port, which it prints, and works in the current directory. It verifies with
the secret in `receiver.secret`, and responds with the status in `status` if that file exists. With
429, it asks for a pause of ten minutes. It logs each request as a line of `requests.jsonl`.
"""

import json
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from cloudevents.core.bindings.http import HTTPMessage, from_http_event
from standardwebhooks import Webhook, WebhookVerificationError


class Receiver(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        body, headers = self.rfile.read(int(self.headers["content-length"])), dict(self.headers)
        event = from_http_event(HTTPMessage(headers, body))
        try:
            Webhook(Path("receiver.secret").read_text().strip()).verify(body, headers)
            status = int(Path("status").read_text() or 503)
        except WebhookVerificationError:
            status = 401
        except FileNotFoundError:
            status = 422 if "poison" in (event.get_subject() or "") else 204
        request = {
            "path": self.path,
            "status": status,
            "message": headers["webhook-id"],
            "authorization": headers.get("authorization"),
            "content_type": headers["content-type"],
            "order": event.get_extension("order"),
            "id": event.get_id(),
            "type": event.get_type(),
            "subject": event.get_subject(),
            "data": event.get_data(),
        }
        with open("requests.jsonl", "a") as log:
            print(json.dumps(request), file=log)
        if status == 0:
            self.close_connection = True
            return
        self.send_response(status)
        if status == 429:
            self.send_header("retry-after", self.date_time_string(time.time() + 600))
        self.send_header("location", "/elsewhere")
        self.send_header("content-length", "0")
        self.end_headers()


server = ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
print(server.server_port, flush=True)
server.serve_forever()
