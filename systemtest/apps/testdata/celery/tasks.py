"""The quick start of Celery, with Redis as broker and result backend: a task, a group, a chord and a remote command."""

import os
import subprocess
import sys

from celery import Celery, chord, group

app = Celery("tasks", broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])


@app.task
def add(x, y):
    return x + y


@app.task
def total(numbers):
    return sum(numbers)


def main():
    python = [sys.executable, "-B", "-W", "ignore"]  # Celery warns if it runs as root
    command = python + ["-m", "celery", "--quiet", "--app", "tasks", "worker", "--concurrency", "2"]
    with subprocess.Popen(command, cwd=os.path.dirname(os.path.abspath(__file__))) as worker:
        try:
            print("task", add.delay(4, 4).get())
            print("group", group(add.s(i, i) for i in range(5))().get())
            print("chord", chord(add.s(i, i) for i in range(10))(total.s()).get())
            print("ping", [list(reply.values()) for reply in app.control.ping(timeout=60, limit=1)])
        finally:
            worker.terminate()


if __name__ == "__main__":
    main()
