FROM python:3.15-slim

WORKDIR /app

# The base image has no bytecode, and the server cannot write any at run time.
RUN python -m compileall -q -j 0 -x '/(site-packages|test)/' /usr/local/lib/python3.15

# Install the dependencies first, so that a change to the source reuses this layer.
COPY requirements.txt .
COPY src/constraints.txt src/
RUN pip install --no-cache-dir --root-user-action=ignore -r requirements.txt -c src/constraints.txt

# Make the files readable for the non-root user, whatever their modes in the checkout.
COPY src src
RUN chmod -R a+rX . && python -m compileall -q src

USER 10001:10001

ENTRYPOINT ["python", "-m", "src.server"]
