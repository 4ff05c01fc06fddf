FROM python:3.11-slim

WORKDIR /app

# Install the dependencies first, so that a change to the source reuses this layer.
COPY requirements.txt .
COPY src/constraints.txt src/
RUN pip install --no-cache-dir --root-user-action=ignore -r requirements.txt -c src/constraints.txt

# Make the files readable for the non-root user, whatever their modes in the checkout. Import all
# modules to cache their bytecode, because the server cannot write files at run time.
COPY src src
RUN chmod -R a+rX . && python -c "import src.server, src.app.check, src.app.rendering.response"

USER 10001:10001

ENTRYPOINT ["python", "-m", "src.server"]
