FROM python:3.11-slim

WORKDIR /app

# The packages come first, so that a change in the source does not install them again.
COPY requirements.txt .
RUN pip install --no-cache-dir --root-user-action=ignore -r requirements.txt

# Every user may read the files, whatever their modes in the checkout. Importing them compiles them
# and what they import, which is impossible later, when the server can write no files.
COPY src src
RUN chmod -R a+rX . && python -c "import src.server, src.check"

USER 10001:10001

ENTRYPOINT ["python", "-m", "src.server"]
